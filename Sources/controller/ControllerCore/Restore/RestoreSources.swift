import KVBase
import ShardCore

/// Tracks the sources and secrets of running restores. They are kept only in memory, so secrets
/// must be supplied again after a failover.
public struct RestoreSources: Sendable {
    public enum Event: Sendable {
        /// Replaces the secrets of the running restores that read this location.
        case supply(RestoreSource.Secrets, location: String)
        /// Asks every live node to read `object`, to test its access to the backup. The `UInt64` is an ID for the
        /// probe, which the caller chooses.
        case probe(UInt64, RestoreSource, object: String)
        case endProbe(UInt64)
    }

    public struct Probe: Sendable {
        public let node: String
        fileprivate let command: UInt64
        /// Whether the node could read the object, or nil until it responds.
        public fileprivate(set) var result: Result<Void, DatabaseError>?
    }

    enum Target: Sendable {
        case order(OperationID, ShardID)
        case probe(UInt64)
    }

    /// The state of the latest `readFrom` command, which tells a node from which backup to restore a shard, and the
    /// error of the latest response.
    private struct Order: Sendable {
        var node = NodeID.none
        var command: UInt64 = 0
        var repeatAt = Instant.origin
        var error: DatabaseError?
    }

    private static let orderInterval = Nanoseconds.seconds(1)

    /// The credentials and key of each running restore. Its iteration order is never used.
    private var secrets: [OperationID: RestoreSource.Secrets] = [:]
    private var orders: [OperationID: [ShardID: Order]] = [:]
    private var probes: [UInt64: [Probe]] = [:]

    public func probe(_ id: UInt64) -> [Probe]? { probes[id] }

    mutating func handle(
        _ event: Event, _ operations: Operations, _ nodes: Nodes, _ outbox: inout Outbox
    ) {
        switch event {
        case .supply(let secrets, let location):
            for record in operations.open.map(\.record)
            where record.step == .copying && record.restore?.location == location {
                setSecrets(secrets, for: record.id)
            }
        case .probe(let id, let source, let object):
            probes[id] = nodes.elements.filter(\.isLive).map { node in
                let command = outbox.command(
                    node.record.id, .probeSource(source, object: object), .source(.probe(id)))
                return Probe(node: node.record.name, command: command)
            }
        case .endProbe(let id):
            for probe in probes.removeValue(forKey: id) ?? [] { outbox.forget(probe.command) }
        }
    }

    mutating func setSecrets(_ secrets: RestoreSource.Secrets, for id: OperationID) {
        if secrets != .empty { self.secrets[id] = secrets }
    }

    /// Discards the secrets and commands of a restore that no longer reads from the backup.
    mutating func end(_ id: OperationID) { (secrets[id], orders[id]) = (nil, nil) }

    /// Returns why the shard cannot be read from the backup: missing credentials, or the error that its node last
    /// reported. Returns nil if no problem is known. Only the error `storageFailed` is permanent.
    func obstacle(toReading shard: ShardID, _ work: RestoreRecord, of id: OperationID)
        -> DatabaseError?
    {
        guard !work.needsSecrets || secrets[id] != nil else {
            return DatabaseError(
                .unavailable,
                "waiting for the credentials and key of \(work.location), which a controller "
                    + "failover discards: repeat the kvctl backup restore command")
        }
        return orders[id]?[shard]?.error
    }

    /// Sends the node a `readFrom` command that names the backup from which to restore the shard. Does nothing if the
    /// same node was sent one within `orderInterval`, or if the backup's secrets are missing.
    mutating func order(
        _ node: NodeID, toRead shard: ShardID, _ work: RestoreRecord, of id: OperationID,
        _ outbox: inout Outbox, now: Instant
    ) {
        guard !work.needsSecrets || secrets[id] != nil else { return }
        var order = orders[id]?[shard] ?? Order()
        guard order.node != node || now >= order.repeatAt else { return }
        let source = RestoreSource(
            cluster: work.records.cluster, location: work.location,
            secrets: secrets[id] ?? .empty, skipsGaps: work.skipsGaps)
        outbox.forget(order.command)
        order.command = outbox.command(node, .readFrom(shard, source), .source(.order(id, shard)))
        (order.node, order.repeatAt) = (node, now + Self.orderInterval)
        orders[id, default: [:]][shard] = order
    }

    mutating func observe(_ outcome: CommandOutcome, of target: Target) {
        switch target {
        case .order(let id, let shard): orders[id]?[shard]?.error = outcome.error
        case .probe(let id):
            guard let index = probes[id]?.firstIndex(where: { $0.command == outcome.id }) else {
                return
            }
            probes[id]?[index].result = outcome.error.map { .failure($0) } ?? .success(())
        }
    }
}
