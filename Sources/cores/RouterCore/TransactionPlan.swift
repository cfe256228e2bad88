// Operations that are to take effect at once, while they are put together.

import KVBase
import ShardCore

/// Collects operations and watched records, and finds out whether one group holds them all.
public struct TransactionPlan: Sendable {
    /// A record as clients name it.
    public struct Place: Hashable, Sendable {
        public var table: TableID
        public var key: Bytes
    }

    /// Why it cannot be carried out.
    public enum Obstacle: Hashable, Sendable {
        /// Two records of different groups.
        case apart(Place, Place)
        /// More operations than take effect at once, or more bytes.
        case tooLarge
        /// A record of a quorum table.
        case leaderless(Place)
    }

    private struct Watched {
        var location: ShardLocation
        /// Its bytes among all keys.
        var key: Range<Int>
        var sequencer: Sequencer
    }

    public private(set) var obstacle: Obstacle?
    /// For whom the answers are, one for each operation.
    public private(set) var destinations: [Destination] = []
    /// Where it is to be sent: that of the first record. Nil when there is nothing to do.
    public private(set) var route: ClusterMap.Route?
    private var first = Place(table: .none, key: [])
    private var watched: [Watched] = []
    private var watchedKeys: Bytes = []
    private var operations = ByteWriter()
    /// Of the updates of each name.
    private var updateBytes: [Bytes: Int] = [:]

    public init() {}

    /// Nothing is to be done unless the record still has that sequencer; `.zero`: unless there is none.
    public mutating func watch(
        _ key: UnsafeRawBufferPointer, at route: ClusterMap.Route, _ sequencer: Sequencer
    ) {
        guard admits(key, at: route) else { return }
        let start = watchedKeys.count
        watchedKeys.append(contentsOf: key)
        watched.append(
            Watched(
                location: route.location, key: start..<watchedKeys.count, sequencer: sequencer))
        checkSize()
    }

    /// Takes the next operation. The bytes of `key` and `value` are copied.
    public mutating func add(
        _ code: OperationCode, flags: OperationFlags = [], expected: Sequencer? = nil,
        route: ClusterMap.Route, key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer,
        for destination: Destination
    ) {
        guard admits(key, at: route) else { return }
        // One log entry has them all.
        if route.acks == .all { self.route?.acks = .all }
        destinations.append(destination)
        operations.writeOperation(
            group: route.location.group, shard: route.location.shard, epoch: route.location.epoch,
            code: code, flags: flags, expected: expected, key: key, value: value)
        if code == .updateName { updateBytes[Bytes(key), default: 0] += value.count }
        checkSize()
    }

    /// How much the operations so far may write to the record of a name.
    public func updateBytes(of name: UnsafeRawBufferPointer) -> Int {
        updateBytes[Bytes(name)] ?? 0
    }

    /// The value of the operation that carries it out. Precondition: there is no obstacle.
    public func encode() -> Bytes {
        var writer = ByteWriter(reserving: byteCount)
        watchedKeys.withUnsafeBytes { keys in
            let records = watched.map {
                Transaction.Watched(
                    shard: $0.location.shard, epoch: $0.location.epoch,
                    key: UnsafeRawBufferPointer(rebasing: keys[$0.key]), sequencer: $0.sequencer)
            }
            writer.writeTransaction(watched: records, operations: destinations.count)
        }
        writer.writeRaw(operations.bytes)
        return writer.take()
    }

    /// With the counts of both lists; a watched record has 28 bytes beside its key.
    private var byteCount: Int { 8 + 28 * watched.count + watchedKeys.count + operations.count }

    private mutating func checkSize() {
        if max(destinations.count, watched.count) > Limits.atomicOperationsMax
            || byteCount > Limits.atomicBytesMax
        {
            obstacle = .tooLarge
        }
    }

    private mutating func admits(
        _ key: UnsafeRawBufferPointer, at route: ClusterMap.Route
    ) -> Bool {
        guard obstacle == nil else { return false }
        guard route.isLed else {
            self.route = route
            obstacle = .leaderless(Place(table: route.table, key: Bytes(key)))
            return false
        }
        guard let home = self.route else {
            self.route = route
            first = Place(table: route.table, key: Bytes(key))
            return true
        }
        guard home.location.group != route.location.group else { return true }
        obstacle = .apart(first, Place(table: route.table, key: Bytes(key)))
        return false
    }
}
