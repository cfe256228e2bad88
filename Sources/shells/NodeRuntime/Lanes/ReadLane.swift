// The plain reads of one connection, answered together and on any thread while the loop stands still.

import KVBase
import NodeCore
import QuorumCore
import ShardCore
import StorageAPI
import ValueCore
import WireProtocol

/// Of a replica that leads under a lease.
struct LeasedGroup {
    var store: ReplicaStore
    var requests: RequestQueue
}

/// Answers what the loop would answer at once and alike, and leaves everything else to it, in its order: a lane refuses
/// nothing, and changes nothing but itself and the frames that it is given.
final class ReadLane {
    /// Larger keys and records are the loop's, which knows when a connection has enough on its way.
    static let recordBytesMax = 4 << 10

    /// What the loop has to take note of.
    struct Outcome {
        var yield = LaneScheduler.Yield()
        /// How many were answered of each frame, by `Waiter.received`.
        var frames: [(received: UInt32, count: Int)] = []
        var tallies: [(group: GroupID, reads: ReadTally)] = []
    }

    /// The answers as a frame, which the loop takes away.
    @exclusivity(unchecked) var responses = ByteWriter()

    /// The lane's own, with constants only: threads that count references to one object slow each other down.
    private final class Source {
        let store: StoreID
        let state: GroupState
        let requests: RequestQueue
        let time: ReadTime
        let reader: any QuickReader
        @exclusivity(unchecked) var tally = ReadTally()

        init(_ group: LeasedGroup, _ reader: any QuickReader, clock: UInt64) {
            (store, state, requests) = (group.store.id, group.store.state, group.requests)
            time = ReadTime(floor: state.floor, clock: clock)
            self.reader = reader
        }
    }

    private let key = StorageKey(keyBytesMax: recordBytesMax)
    @exclusivity(unchecked) private var random = SeededRandom(seed: .random(in: 0 ... .max))

    /// Takes the reads that it answers out of the first of `frames`. `clock`: as `ReadTime` wants it. `waits`: an earlier
    /// request for the key is not answered yet. `leased`: asked once for a group.
    func answer(
        _ frames: inout UnreadFrames, clock: UInt64, waits: (ClientOperation) -> Bool,
        leased: (GroupID) -> LeasedGroup?
    ) -> Outcome {
        var outcome = Outcome()
        var sources = Sources(clock: clock)
        var passed = PassedKeys()
        let start = Frame.begin(.responses, in: &responses)
        let left = frames.sift(bytesMax: LaneScheduler.laneBytesMax) {
            (reader, frame) throws(DatabaseError) in
            guard frame.isLed else {
                let before = reader.remaining
                _ = try QuorumRequest(from: &reader)
                outcome.yield.leftBytes += before - reader.remaining
                return false
            }
            let token = try reader.readUInt32()
            let operation = try ClientOperation(from: &reader)
            guard operation.isPlainRead, !passed.precede(operation), !waits(operation),
                let source = sources.source(of: operation.group, leased),
                (try? answer(operation, token, from: source)) == true
            else {
                passed.add(operation)
                outcome.yield.leftBytes += operation.bytes.count
                return false
            }
            if outcome.frames.last?.received != frame.received {
                outcome.frames.append((frame.received, 0))
            }
            outcome.frames[outcome.frames.count - 1].count += 1
            outcome.yield.answered += 1
            return true
        }
        if outcome.frames.isEmpty {
            responses.removeAll()
        } else {
            Frame.end(start, in: &responses)
        }
        (outcome.yield.left, outcome.yield.groups) = (left, sources.all.count)
        outcome.tallies = sources.all.compactMap { group, source in source.map { (group, $0.tally) }
        }
        return outcome
    }

    /// What it throws, the loop will tell.
    private func answer(
        _ operation: ClientOperation, _ token: UInt32, from source: Source
    ) throws(DatabaseError) -> Bool {
        let owned = try source.state.owned(operation.shard, operation.epoch)
        guard case .owned = owned.phase, operation.key.count <= Self.recordBytesMax else {
            return false
        }
        try key.set(source.store, owned, operation.key)
        guard source.requests.isEmpty || !source.requests.isWritten(stableHash(key.bytes)) else {
            return false
        }
        let names = try operation.fieldNames()
        return source.reader.get(key.bytes) { bytes in
            guard bytes?.count ?? 0 <= Self.recordBytesMax,
                case .answer(let answer, let presentBytes) = ReadFinding(
                    bytes, for: operation, names, at: source.time),
                presentBytes <= Self.recordBytesMax
            else { return false }
            answer.tell(operation) {
                responses.writeResponse(token: token, flags: $0, sequencer: $1, payload: $2)
            }
            source.tally.add(
                owned.shard, key.routedKey, received: operation.key.count + operation.value.count,
                sent: presentBytes, &random)
            return true
        }
    }

    /// Of one round: readers must not outlast it.
    private struct Sources {
        let clock: UInt64
        private(set) var all: [GroupID: Source?] = [:]
        private var last: (group: GroupID, source: Source?)?
        private var readers: [(engine: any StorageEngine, reader: any QuickReader)] = []

        init(clock: UInt64) { self.clock = clock }

        mutating func source(of group: GroupID, _ leased: (GroupID) -> LeasedGroup?) -> Source? {
            if let last, last.group == group { return last.source }
            let source = all[group] ?? add(group, leased(group))
            last = (group, source)
            return source
        }

        private mutating func add(_ group: GroupID, _ leased: LeasedGroup?) -> Source? {
            let source = leased.flatMap { leased in
                reader(of: leased.store.engine).map { Source(leased, $0, clock: clock) }
            }
            all[group] = .some(source)
            return source
        }

        private mutating func reader(of engine: any StorageEngine) -> (any QuickReader)? {
            if let known = readers.first(where: { $0.engine === engine }) { return known.reader }
            guard let reader = engine.quickReader() else { return nil }
            readers.append((engine, reader))
            return reader
        }
    }
}

extension ClientOperation {
    /// A read of one record that trusts the lease.
    fileprivate var isPlainRead: Bool {
        (code == .get || code == .look) && flags.isSubset(of: .withoutValue)
    }
}
