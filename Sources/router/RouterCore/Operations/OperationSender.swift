import KVBase
import RedisCommands
import ShardCore
import ValueCore

/// Sends an operation to the replica group of its key, or adds it to the transaction that EXEC is planning.
final class OperationSender {
    /// An encoded empty list.
    private static let noFields = Bytes(repeating: 0, count: 4)

    private let router: Router
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let quorum: QuorumSender

    init(
        _ keyspace: Keyspace, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ usage: UsageRecorder, _ quorum: QuorumSender
    ) {
        router = pipeline.router
        (self.keyspace, self.transaction, self.pipeline) = (keyspace, transaction, pipeline)
        (self.usage, self.quorum) = (usage, quorum)
    }

    func submit(
        _ code: OperationCode, _ flags: OperationFlags, _ expected: Sequencer?,
        _ route: ClusterMap.Route, _ key: UnsafeRawBufferPointer,
        _ value: UnsafeRawBufferPointer, _ destination: Destination, piecesBytes: Int = 0,
        unchargedBytes: Int = 0
    ) {
        // A longer key would make the node close the connection, which all clients share.
        guard key.count <= Limits.keyBytesMax else {
            return pipeline.respond(
                destination,
                DatabaseError(
                    .tooLarge,
                    "key too large: \(key.count) bytes; at most \(Limits.keyBytesMax) are allowed"))
        }
        guard !transaction.isPlanning else {
            return transaction.plan(
                code, flags: flags, expected: expected, route: route, key: key, value: value,
                for: destination, isCharged: router.quotas.hasQuotas)
        }
        guard route.isRaftGroup else {
            return quorum.submit(code, expected, route, key, value, destination)
        }
        let group = route.location.group
        if !flags.contains(.stale),
            let late = pipeline.timeoutError(since: router.unreachedSince[group]),
            !router.reachesLeader(of: group)
        {
            return pipeline.respond(destination, late)
        }
        let byteCount = key.count + value.count + piecesBytes
        usage.charge(
            route, isWrite: code.isWrite, byteCount, destination, unchargedBytes: unchargedBytes)
        let error = router.core.submit(
            code, flags: flags, expected: expected, route: route, key: key, value: value,
            for: destination, now: router.now)
        if let error { pipeline.respond(destination, error) }
    }

    func submit(
        _ update: RecordUpdate, _ route: ClusterMap.Route, _ name: UnsafeRawBufferPointer,
        _ destination: Destination, flags: OperationFlags = [], expected: Sequencer? = nil
    ) {
        router.updates.removeAll()
        update.encode(into: &router.updates)
        router.updates.bytes.withUnsafeBytes {
            submit(.updateKey, flags, expected, route, name, $0, destination)
        }
    }

    func submit(
        _ update: ValueUpdate, _ route: ClusterMap.Route, _ key: UnsafeRawBufferPointer,
        _ destination: Destination
    ) {
        router.updates.removeAll()
        update.encode(into: &router.updates)
        router.updates.bytes.withUnsafeBytes {
            submit(.update, [], nil, route, key, $0, destination)
        }
    }

    /// Reads the record of the Redis key `name`. If the database has no system table yet, the router responds itself:
    /// with a record that reserves the name for a table, if the map has a table of that name, and otherwise with
    /// "missing".
    func look(
        at name: UnsafeRawBufferPointer, _ projection: Projection, _ destination: Destination,
        flags: OperationFlags = []
    ) {
        if let route = keyspace.keyRoute(name) {
            return look(at: name, route, projection, destination, flags: flags)
        }
        guard let named = keyspace.clientTable(named: name) else {
            return pipeline.respond(destination, .nothing)
        }
        var id = ByteWriter()
        id.write(named.table.id)
        var record = ByteWriter()
        id.bytes.withUnsafeBytes { id in
            let claim = StoredValue(kind: .table, content: id)
            record.write(claim.flags)
            claim.write(into: &record)
        }
        record.bytes.withUnsafeBytes { pipeline.respond(destination, .found($0)) }
    }

    func look(
        at name: UnsafeRawBufferPointer, _ route: ClusterMap.Route, _ projection: Projection,
        _ destination: Destination, flags: OperationFlags = []
    ) {
        let flags = flags.union(projection.flags)
        guard projection == .expiry else {
            return submit(.readRecord, flags, nil, route, name, .noBytes, destination)
        }
        // An inline hash has its own expiry time in its content, so request that content without any field.
        Self.noFields.withUnsafeBytes {
            submit(.readRecord, flags, nil, route, name, $0, destination)
        }
    }
}

extension Projection {
    var flags: OperationFlags { hasValue ? [] : .withoutValue }
}
