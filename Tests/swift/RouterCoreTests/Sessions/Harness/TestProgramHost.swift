// Lets the production `ProgramRunner` evaluate a program on the records of a `TestStore`.

import KVBase
import LeaderCommands
import RESP
import ShardCore
import ValueCore

/// One shard as a program sees it. It runs no scripts and lists no keys.
final class TestProgramHost: ProgramHost {
    typealias Record = (value: NewValue, sequencer: Sequencer)

    let now: Timestamp
    var loggedTime: Timestamp { now }
    let partitioning = Partitioning.range
    let allowsPages = true
    let allowsLargeFields = true
    let formatVersion = FormatVersion.highest
    let writeBytesMax = Int.max
    let allowsLargeReplies = false
    let budget = ProgramBudget(.standard, share: .standard, on: TimelessThread())
    let lackOfSpace: DatabaseError? = nil
    let isObstructed = false
    /// So long that a pipeline ends after each command, and a test can act between any two.
    let elapsed = Nanoseconds.seconds(1)

    private let record: (Bytes) -> Record?
    private var issued: Sequencer
    private var random: SeededRandom

    /// `writeCount` is the number of writes so far, which orders the sequencers.
    init(at time: Timestamp, writeCount: UInt64, record: @escaping (Bytes) -> Record?) {
        (now, self.record) = (time, record)
        issued = Sequencer(time: writeCount, counter: 0, node: NodeID(1))
        random = SeededRandom(seed: writeCount)
    }

    func run(_ program: Program) throws(DatabaseError) -> ProgramRunner.Output {
        try ProgramRunner.run(program, on: self, scripts: NoScripts())!
    }

    func holds(_ key: Bytes) -> Bool { true }
    func isAwaited(_ key: Bytes) -> Bool { false }
    func value(of key: HashedBytes) -> NewValue? { record(key.bytes)?.value }
    func sequencer(of key: HashedBytes) -> Sequencer? { record(key.bytes)?.sequencer ?? .zero }
    func expectPages(from key: HashedBytes) {}
    func awaitEffects() {}
    func nextRandom() -> UInt64 { random.next() }

    func keys(in range: KeyRange, limit: Int) throws(DatabaseError) -> KeyPage {
        throw DatabaseError(.refused, "this store lists no keys")
    }

    func isUnchanged(_ watched: Program.WatchedKey) -> Bool {
        record(watched.key)?.sequencer ?? .zero == watched.sequencer
    }

    func nextSequencer() -> Sequencer {
        issued = Sequencer(time: issued.time, counter: issued.counter + 1, node: NodeID(1))
        return issued
    }
}

private final class TimelessThread: ProgramThread {
    let isCancelled = false
    let isKilled = false

    func readTime() -> Nanoseconds { .zero }
    func extendShare() -> Bool { true }
}

private final class NoScripts: ScriptEngine {
    func sha1(_ bytes: UnsafeRawBufferPointer) -> Bytes { Bytes(repeating: 0, count: 20) }
    func check(_ source: UnsafeRawBufferPointer, within budget: ProgramBudget) -> String? { nil }
    func declaresNoWrites(_ source: UnsafeRawBufferPointer) -> Bool { false }

    func run(
        _ source: UnsafeRawBufferPointer, keys: [UnsafeRawBufferPointer],
        arguments: [UnsafeRawBufferPointer], version: RESPVersion, seed: UInt64,
        within budget: ProgramBudget, call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
    ) -> ScriptOutcome {
        .exceeded("this store runs no scripts")
    }
}
