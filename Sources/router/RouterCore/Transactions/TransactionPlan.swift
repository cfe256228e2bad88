import KVBase
import ShardCore

/// Collects the operations and watched records of an atomic request, and finds out whether one group holds them all.
struct TransactionPlan: Sendable {
    /// The table, key and shard of a record that the plan uses.
    struct Place: Hashable, Sendable {
        var table: TableID
        var key: Bytes
        var shard: ShardID
    }

    /// Why a plan cannot be sent as one atomic operation.
    enum Obstacle: Hashable, Sendable {
        /// The plan spans groups: these two records are in different ones.
        case apart(Place, Place)
        /// The plan has too many operations or bytes.
        case tooLarge
        /// The plan uses this record of a quorum table, which has no leader to run a transaction.
        case leaderless(Place)
    }

    struct Step: Sendable {
        /// Where the operation's response belongs.
        let destination: Destination
        let route: ClusterMap.Route
        let isWrite: Bool
        /// The ranges of the encoded operation and of its key in `operations`.
        fileprivate let bytes: Range<Int>
        fileprivate let key: Range<Int>
    }

    private struct Watched {
        var route: ClusterMap.Route
        /// The range of the key in `watchedKeys`.
        var key: Range<Int>
        var sequencer: Sequencer
    }

    /// The size of the group, shard and epoch with which an encoded operation begins.
    private static let locationByteCount = 12

    /// The first obstacle that was found.
    private(set) var obstacle: Obstacle?
    /// False once the plan is too large or uses a quorum table, after which it discards operations. Spanning groups
    /// leaves it complete, since it may still be sent as one transaction per group.
    private(set) var isComplete = true
    private(set) var steps: [Step] = []
    /// The route of the first record, to which the plan is sent; nil while the plan is empty.
    private(set) var route: ClusterMap.Route?
    /// The limit on the encoded size. It may be raised for the program with which a plan ends.
    var bytesMax = Limits.atomicBytesMax
    private var first = Place(table: .none, key: [], shard: .none)
    /// The shard of the first record that differs from `first`. Nil while the plan names a single key.
    private(set) var secondShard: ShardID?
    private var hasQuorumTable = false
    /// Whether an operation has a condition whose failure aborts the whole plan.
    private var hasCondition = false
    private var watched: [Watched] = []
    private var watchedKeys: Bytes = []
    private var operations = ByteWriter()

    /// Makes the plan conditional on the record still having this sequencer, or being absent if that is `.zero`.
    mutating func watch(
        _ key: UnsafeRawBufferPointer, at route: ClusterMap.Route, _ sequencer: Sequencer
    ) {
        guard admits(key, at: route) else { return }
        let start = watchedKeys.count
        watchedKeys.append(contentsOf: key)
        watched.append(
            Watched(
                route: route, key: start..<watchedKeys.count, sequencer: sequencer))
        checkSize()
    }

    /// Requires the plan's group to hold `key`, which its program uses.
    mutating func include(_ key: Bytes, at route: ClusterMap.Route) {
        key.withUnsafeBytes { _ = admits($0, at: route) }
    }

    /// Appends an operation, and copies `key` and `value`.
    mutating func add(
        _ code: OperationCode, flags: OperationFlags = [], expected: Sequencer? = nil,
        route: ClusterMap.Route, key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer,
        for destination: Destination
    ) {
        guard admits(key, at: route) else { return }
        if expected != nil, flags.contains(.abortsOnError) { hasCondition = true }
        // All operations share one log entry, so the strictest acknowledgement level applies.
        if route.acks == .all { self.route?.acks = .all }
        let start = operations.count
        operations.writeOperation(
            group: route.location.group, shard: route.location.shard, epoch: route.location.epoch,
            code: code, flags: flags, expected: expected, key: key, value: value)
        let keyEnd = operations.count - value.count
        steps.append(
            Step(
                destination: destination, route: route, isWrite: code.isWrite,
                bytes: start..<operations.count, key: keyEnd - key.count..<keyEnd))
        checkSize()
    }

    /// Encodes the plan as the value of a `transact` operation. Precondition: there is no obstacle.
    func encode() -> Bytes {
        var writer = ByteWriter(reserving: byteCount)
        watchedKeys.withUnsafeBytes { keys in
            let records = watched.map {
                Transaction.Watched(
                    shard: $0.route.location.shard, epoch: $0.route.location.epoch,
                    key: UnsafeRawBufferPointer(rebasing: keys[$0.key]), sequencer: $0.sequencer)
            }
            writer.writeTransaction(watched: records, operations: steps.count)
        }
        writer.writeRaw(operations.bytes)
        return writer.take()
    }

    /// Returns whether the plan needs to be atomic only within each shard: it has operations, watches nothing, has no
    /// condition, uses no quorum table, and all its tables have the transaction scope `shard`.
    func isDivisible(in map: ClusterMap) -> Bool {
        guard watched.isEmpty, !hasCondition, !hasQuorumTable, !steps.isEmpty else { return false }
        var previous = TableID.none
        for step in steps where step.route.table != previous {
            previous = step.route.table
            guard map.tables[previous]?.transactionScope == .shard else { return false }
        }
        return true
    }

    /// Visits the routes of the watched records, and then those of the operations.
    func forEachRoute(_ body: (ClusterMap.Route) -> Void) {
        for record in watched { body(record.route) }
        for step in steps { body(step.route) }
    }

    func withKey<R>(of step: Step, _ body: (UnsafeRawBufferPointer) -> R) -> R {
        operations.bytes.withUnsafeBytes { body(UnsafeRawBufferPointer(rebasing: $0[step.key])) }
    }

    /// Appends the encoded operation, addressed to `location`.
    func write(_ step: Step, at location: ShardLocation, into writer: inout ByteWriter) {
        writer.write(location.group)
        writer.write(location.shard)
        writer.write(location.epoch)
        operations.bytes.withUnsafeBytes {
            writer.writeRaw(
                UnsafeRawBufferPointer(rebasing: $0[step.bytes.dropFirst(Self.locationByteCount)]))
        }
    }

    /// The encoded size, including the counts of both lists. A watched record has 28 bytes besides its key.
    private var byteCount: Int { 8 + 28 * watched.count + watchedKeys.count + operations.count }

    private mutating func checkSize() {
        if max(steps.count, watched.count) > Limits.atomicOperationsMax
            || byteCount > bytesMax
        {
            (obstacle, isComplete) = (obstacle ?? .tooLarge, false)
        }
    }

    private mutating func admits(
        _ key: UnsafeRawBufferPointer, at route: ClusterMap.Route
    ) -> Bool {
        guard isComplete else { return false }
        func place() -> Place {
            Place(table: route.table, key: Bytes(key), shard: route.location.shard)
        }
        guard route.isRaftGroup else {
            if obstacle == nil { (self.route, obstacle) = (route, .leaderless(place())) }
            (hasQuorumTable, isComplete) = (true, false)
            return false
        }
        guard let home = self.route else {
            (self.route, first) = (route, place())
            return true
        }
        if secondShard == nil,
            route.table != first.table || first.key.withUnsafeBytes({ compareBytes($0, key) != 0 })
        {
            secondShard = route.location.shard
        }
        if obstacle == nil, home.location.group != route.location.group {
            obstacle = .apart(first, place())
        }
        return true
    }
}
