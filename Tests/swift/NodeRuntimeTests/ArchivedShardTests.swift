// A restored shard gets every record once, in order, whatever happens between two chunks.

import BackupCore
import KVBase
import NodeCore
import ShardCore
import Synchronization
import Testing

@testable import NodeRuntime

@Suite struct ArchivedShardTests {
    /// Its records are counted, not weighed: a chunk of 3 "bytes" has three.
    private final class Backup: Sendable {
        let records: [RecordChange]
        /// Where readers began.
        let openings = Mutex<[Bytes]>([])
        /// Every call with such a number fails.
        let failing: Int
        private let calls = Mutex(0)

        init(_ records: [RecordChange], failing: Int = 1_000) {
            self.records = records
            self.failing = failing
        }

        func open(_ range: KeyRange) -> ArchivedShard.Records {
            openings.withLock { $0.append(range.start) }
            var rest = records.filter { range.contains($0.key) }[...]
            return { [self] (count, emit) throws(DatabaseError) in
                let number = calls.withLock { calls in
                    calls += 1
                    return calls
                }
                guard number % failing != 0 else { throw DatabaseError(.unavailable, "a test") }
                defer { rest = rest.dropFirst(count) }
                for record in rest.prefix(count) { record.withUnsafeChange(emit) }
            }
        }
    }

    private func record(_ key: Bytes, body: Bytes = [0, 1]) -> RecordChange {
        RecordChange(
            table: TableID(9), key: key,
            sequencer: Sequencer(time: 5, counter: 0, node: NodeID(1)), record: body)
    }

    private func shard(
        _ backup: Backup, _ partitioning: Partitioning = .range, keys: KeyRange = .all
    ) -> ArchivedShard {
        let shard = Shard(
            id: ShardID(1), table: TableID(2), range: .all, group: GroupID(1), epoch: Epoch(1),
            state: .creating)
        return ArchivedShard(OwnedShard(shard: shard, partitioning: partitioning), keys: keys) {
            range, _ in backup.open(range)
        }
    }

    /// As a leader does it; `isLogged` says whether the log takes the chunk of that number.
    private func copy(
        _ shard: ArchivedShard, readsAhead: Bool = true, isLogged: (Int) -> Bool = { _ in true }
    ) throws -> [Bytes] {
        var keys: [Bytes] = []
        var cursor: Bytes? = []
        for number in 1..<1_000 {
            guard let from = cursor else { return keys }
            shard.read(from: from, bytesMax: 3)
            guard case .success(let chunk) = try #require(shard.take()) else { continue }
            if readsAhead { shard.readAhead(bytesMax: 3) }
            guard isLogged(number) else { continue }
            keys += chunk.records.map(\.routedKey)
            cursor = chunk.to.map {
                RoutedCut.key(between: chunk.records.last?.routedKey ?? from, $0, .range)
            }
        }
        Issue.record("the copy does not end")
        return keys
    }

    private let keys: [Bytes] = (10..<50).map { Bytes("key\($0)".utf8) }

    @Test(arguments: [false, true]) func aShardIsReadInOneGo(readsAhead: Bool) throws {
        let backup = Backup(keys.map { record($0) })
        #expect(try copy(shard(backup), readsAhead: readsAhead) == keys)
        #expect(backup.openings.withLock { $0 } == [[]])
        let empty = Backup([])
        #expect(try copy(shard(empty)) == [])
    }

    /// The queue was full: the same records come again, and nothing is opened for it.
    @Test func aChunkThatWasNotLoggedComesAgain() throws {
        let backup = Backup(keys.map { record($0) })
        #expect(try copy(shard(backup)) { $0 % 3 == 0 } == keys)
        #expect(backup.openings.withLock { $0 } == [[]])
    }

    /// Also when it fails while it reads ahead.
    @Test(arguments: [false, true]) func aFailureCostsNoRecord(readsAhead: Bool) throws {
        let backup = Backup(keys.map { record($0) }, failing: 4)
        #expect(try copy(shard(backup), readsAhead: readsAhead) == keys)
        #expect(backup.openings.withLock { $0.count } > 1)
    }

    /// Keys of a hash table lie behind their virtual range.
    @Test func onlyTheKeysThatAreWantedCome() throws {
        let routed: [Bytes] = (0..<20 as Range<UInt8>).flatMap { range in
            [[0, range, 1], [0, range, 2, 7], [0, range, 3]]
        }
        let backup = Backup(routed.map { record($0) })
        let wanted = shard(
            backup, .hash(virtualRanges: 32), keys: KeyRange(start: [2], end: [3]))
        #expect(try copy(wanted) == routed.filter { $0[2] == 2 })
        let none = shard(backup, .hash(virtualRanges: 32), keys: KeyRange(start: [8], end: nil))
        #expect(try copy(none) == [])
    }

    /// In a log it would stop every replica that applies it.
    @Test(arguments: [[], [1], [2, 0], [36, 0], [64, 0]] as [Bytes])
    func whatIsNoRecordIsNotLogged(body: Bytes) throws {
        let shard = shard(Backup([record([1], body: body)]))
        shard.read(from: [], bytesMax: 3)
        guard case .failure(let error) = try #require(shard.take()) else {
            Issue.record("it was taken")
            return
        }
        #expect(error.code == .storageFailed)
    }
}
