import KVBase
import NodeCore
import QuorumCore
import ShardCore
import StorageAPI
import Threads
import WireProtocol

/// Serves one connection's reads that can be answered at once, on any thread while the event loop is paused. It leaves
/// all other requests to the loop, in order, and changes nothing but itself and the frames that it is given.
final class ReadLane {
    /// The size limit of the keys and records that a lane serves, in bytes. Larger ones are left to the event loop,
    /// which knows when a connection has too much unsent data.
    static let recordBytesMax = 4 << 10

    struct Group {
        var admission: ReadAdmission
        var store: ReplicaStore
        var requests: RequestQueue
    }

    /// The reads that one call of `serve` has executed in one group. Their responses must wait for its confirmation.
    struct Served {
        let group: GroupID
        var tally = ReadTally()
        fileprivate var responses = ByteWriter()
        /// For each frame of requests: its arrival time (`Waiter.received`), the number of reads, and where their
        /// responses end.
        fileprivate var frames: [(received: UInt32, count: Int, end: Int)] = []

        var responseBytes: Int { responses.count }

        /// Passes each frame's arrival time, its number of reads and their encoded responses to `body`.
        func forEachFrame(_ body: (UInt32, Int, UnsafeRawBufferPointer) -> Void) {
            responses.bytes.withUnsafeBytes { bytes in
                var start = 0
                for (received, count, end) in frames {
                    body(received, count, UnsafeRawBufferPointer(rebasing: bytes[start..<end]))
                    start = end
                }
            }
        }

        fileprivate mutating func didRespond(received: UInt32) {
            let earlier = frames.last?.received == received ? frames.removeLast().count : 0
            frames.append((received, earlier + 1, responses.count))
        }
    }

    /// The result of one call of `serve`.
    struct Outcome {
        var yield = LaneScheduler.Yield()
        var groups: [Served] = []
        var timing: Timing?
    }

    /// The reads and the CPU time of a call of `serve` that is sampled for cost accounting.
    struct Timing {
        /// A waiter that identifies the session to charge.
        let waiter: Waiter
        let scale: UInt64
        var batch = CostBatch()
        var cpuTime = Nanoseconds.zero
    }

    /// A lane's private copy of a group's constants, because threads that retain one shared object slow each other down.
    private final class Source {
        let admission: ReadAdmission
        let store: StoreID
        let state: GroupState
        let requests: RequestQueue
        let time: ReadTime
        let reader: any QuickReader
        @exclusivity(unchecked) var served: Served

        init(_ group: Group, _ reader: any QuickReader, clock: UInt64) {
            (store, state, requests) = (group.store.id, group.store.state, group.requests)
            (admission, served) = (group.admission, Served(group: group.store.group))
            time = ReadTime(group: state.time, clock: clock)
            self.reader = reader
        }
    }

    private let key = StorageKey(keyBytesMax: recordBytesMax)
    @exclusivity(unchecked) private var random = SeededRandom(seed: Host.randomSeed())

    /// Answers the reads at the front of `frames` that need not wait, and removes them from `frames`. `clock` is the
    /// wall clock, in nanoseconds since 1970. `isPostponed` says whether an earlier request for the operation's key is
    /// still waiting. `replica` looks up a group's replica, and is called once per group.
    func serve(
        _ frames: inout UnreadFrames, clock: UInt64, isPostponed: (ClientOperation) -> Bool,
        timing: Timing? = nil,
        replica: (GroupID) -> Group?
    ) -> Outcome {
        var outcome = Outcome(timing: timing)
        var sources = Sources(clock: clock)
        var passed = PassedKeys()
        let left = frames.sift(bytesMax: LaneScheduler.laneBytesMax) {
            (reader, frame) throws(DatabaseError) in
            guard frame.isRaftGroup else {
                let before = reader.remaining
                _ = try QuorumRequest(from: &reader)
                outcome.yield.leftBytes += before - reader.remaining
                return false
            }
            let token = try reader.readUInt32()
            let operation = try ClientOperation(from: &reader)
            guard operation.isPlainRead, !passed.precede(operation), !isPostponed(operation),
                let source = sources.source(of: operation.group, replica),
                (try? respond(operation, token, from: source, &outcome.timing)) == true
            else {
                passed.add(operation)
                outcome.yield.leftBytes += operation.bytes.count
                return false
            }
            source.served.didRespond(received: frame.received)
            outcome.yield.answered += 1
            return true
        }
        (outcome.yield.left, outcome.yield.groups) = (left, sources.all.count)
        outcome.groups = sources.all.elements.compactMap { $0.source?.served }
        return outcome
    }

    /// Writes the response to one read, and returns true. If this returns false or throws, the read is left to the
    /// event loop, which also reports any error.
    private func respond(
        _ operation: ClientOperation, _ token: UInt32, from source: Source,
        _ timing: inout Timing?
    ) throws(DatabaseError) -> Bool {
        guard operation.key.count <= Self.recordBytesMax else { return false }
        let decision = source.admission.decide(
            operation, key: key, locate: { try? locate(operation, in: source) },
            hasPendingWrite: source.requests.isWritten(key))
        guard case .now(let owned) = decision else { return false }
        let names = try operation.fieldNames()
        return source.reader.get(key.bytes) { bytes in
            guard bytes?.count ?? 0 <= Self.recordBytesMax,
                case .response(let response, let presentBytes) = ReadFinding(
                    bytes, for: operation, names, at: source.time),
                presentBytes <= Self.recordBytesMax
            else { return false }
            response.respond(operation) {
                source.served.responses.writeResponse(
                    token: token, flags: $0, sequencer: $1, payload: $2)
            }
            source.served.tally.add(
                owned.shard, key.routedKey, received: operation.key.count + operation.value.count,
                sent: presentBytes, &random)
            if var waiter = timing?.waiter {
                waiter.token = UInt64(token)
                timing?.batch.add(
                    CostBatch.Request(
                        waiter, group: operation.group, shard: owned.shard.id,
                        table: owned.shard.table),
                    bytes: operation.key.count + presentBytes)
            }
            return true
        }
    }

    private func locate(_ operation: ClientOperation, in source: Source) throws(DatabaseError)
        -> OwnedShard
    {
        let owned = try source.state.shards.owned(operation.shard, operation.epoch)
        try key.set(source.store, owned, operation.key)
        return owned
    }

    /// Caches each group's `Source` and each engine's reader during one call of `serve`. The readers must not outlive
    /// that call.
    private struct Sources {
        let clock: UInt64
        private(set) var all = SortedRecords<GroupID, (group: GroupID, source: Source?)>()
        private var last: (group: GroupID, source: Source?)?
        private var readers: [(engine: any StorageEngine, reader: any QuickReader)] = []

        init(clock: UInt64) { self.clock = clock }

        mutating func source(of group: GroupID, _ replica: (GroupID) -> Group?) -> Source? {
            if let last, last.group == group { return last.source }
            let source = all[group].map { $0.source } ?? add(group, replica(group))
            last = (group, source)
            return source
        }

        private mutating func add(_ group: GroupID, _ replica: Group?) -> Source? {
            let source = replica.flatMap { replica in
                reader(of: replica.store.engine).map { Source(replica, $0, clock: clock) }
            }
            all.set((group, source), for: group)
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
