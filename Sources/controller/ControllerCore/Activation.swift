import KVBase
import SecurityCore
import ShardCore

/// Makes a controller the active one by storing a new term, and remembers whether it has resigned since.
struct Activation: Sendable {
    private let lease: LeaseID
    /// The initial state of the cluster to create, or nil if the metadata store already holds a cluster.
    private let newCluster: NewCluster?
    private let activeBefore: (holder: String, revision: Revision)?
    /// Messages that explain why stored settings were ignored. They are logged once this controller is active.
    private let ignoredSettings: [String]
    /// Whether this controller has tried to store its term. It stays false on a standby.
    private(set) var hasStarted = false
    private(set) var hasResigned = false

    init(_ durable: DurableState, lease: LeaseID, newCluster: NewCluster, ignoredSettings: [String])
    {
        (self.lease, self.ignoredSettings) = (lease, ignoredSettings)
        self.newCluster = durable.cluster == 0 ? newCluster : nil
        activeBefore = durable.activeController
    }

    mutating func resign() { hasResigned = true }

    /// Starts the transaction that stores the next term and makes this controller the active one; in an empty store, it
    /// also creates the cluster. If another controller holds the lease, it emits `.standBy` instead.
    mutating func takeOver(
        _ authority: inout SecurityAuthority, _ check: inout MetadataCheck,
        _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        precondition(!hasStarted, "internal error: the controller was activated twice")
        if let before = activeBefore, before.holder != cluster.settings.name {
            outbox.emit(.standBy(holder: before.holder))
            return
        }
        hasStarted = true
        let taken =
            newCluster.map { FormatUpgrade(formatVersion: $0.formatVersion) }
            ?? cluster.formatUpgrade.passed(from: outbox.term, to: outbox.term.next())
        outbox.beginNextTerm()
        var transaction = MetadataTransaction()
        transaction.changes = cluster.formatUpgrade.changes(
            to: taken, version: cluster.settings.version)
        cluster.formatUpgrade = taken
        transaction.changes += check.begin(term: outbox.term, cluster)
        transaction.comparisons = [
            .init(key: StoreKey.term, modRevision: outbox.termRevision),
            .init(
                key: StoreKey.activeController,
                modRevision: activeBefore?.revision ?? .none),
        ]
        if let newCluster {
            transaction.comparisons.append(.init(key: StoreKey.cluster, modRevision: .none))
            transaction.put(StoreKey.cluster) { $0.write(cluster.clusterID) }
            transaction.put(cluster.ids)
            if newCluster.security.number > 0 {
                transaction.changes += authority.adoptInitial(newCluster.security)
            }
        }
        transaction.put(StoreKey.term) {
            $0.write(outbox.term)
            $0.write(cluster.settings.name)
        }
        transaction.changes.append(
            .put(
                key: StoreKey.activeController, value: Bytes(cluster.settings.name.utf8),
                lease: lease))
        outbox.storeTakeOver(transaction)
    }

    /// Makes the controller active once its term is stored. The timeouts of nodes, groups and operations restart,
    /// because the controller heard from no node while it was a standby.
    func tookOver(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        let now = cluster.now
        cluster.activeSince = now
        outbox.activate()
        for group in cluster.groups.elements {
            cluster.groups.update(group.record.id) { $0.leaderlessSince = now }
            cluster.groups.attend(group.record.id)
        }
        for node in cluster.nodes.elements {
            cluster.nodes.update(node.record.id) { $0.lastHeard = now }
        }
        for operation in cluster.operations.open {
            cluster.operations.resetStallTimer(operation.record.id, now: now)
        }
        for procedure in cluster.tables.procedures.elements {
            cluster.tables.wake(procedure.table.id)
        }
        for objection in ignoredSettings {
            outbox.decide(objection, event: .plain(.settingIgnored), in: cluster)
        }
        outbox.emit(.active(outbox.term))
        outbox.decide(
            "became the active controller in term \(outbox.term) for cluster \(hex(cluster.clusterID)): "
                + "\(cluster.settings.name)", event: .plain(.controllerActive), kind: .daemon,
            in: cluster)
    }
}
