// Lets tests run the steps of restores, swaps, recoveries, backups and rebalances without a controller.

import KVBase
import ShardCore

@testable import ControllerCore

/// Group 1 has replicas on the nodes 1 to 3, and node 1 leads it. Table N is named `tN`, and its only shard N is in that group.
struct TableOperationBench: TableRestoreCluster, TableSwapCluster, QuorumRecoveryCluster,
    ReconciliationCluster, BackupCluster, RebalanceCluster
{
    static let group = GroupID(1)

    let settings = ControllerSettings(name: "test")
    let formatVersion = FormatVersion.highest
    let restoredAt: UInt64 = 0
    let activeSince = Instant.origin
    let owners = Owners()
    let pendingDeletions = PendingDeletions([], [])
    let restoreSources = RestoreSources()
    let balance = ClusterBalance(nodes: [], groups: [])
    let groupsLackingStreams: Set<GroupID> = []
    let isStoringReconciliation = false
    let isBalancerBusy = false
    var ids = IDAllocators()
    var nodes = Nodes()
    var groups = Groups()
    var tables: Tables
    var shards: Shards
    var operations = Operations([], next: 6, now: .origin)
    let verdicts = ReplicaVerdicts()
    var comparison = DigestComparison.waits("no digest received yet")
    var backedUpLogs: [BackedUpLog] = []
    var backedUpIndex = LogIndex.none
    var rebalanceStep: RebalanceStep?

    init(tables states: [Table.State] = []) {
        let numbered = zip(UInt32(1)..., states)
        var shards = Shards(
            nil,
            numbered.map { id, state in
                Shard(
                    id: ShardID(id), table: TableID(id), range: .all, group: Self.group,
                    epoch: Epoch(1), state: state == .active ? .active : .creating)
            })
        tables = Tables(
            numbered.map { id, state in
                Table(
                    id: TableID(id), name: "t\(id)", partitioning: .range, engine: .lsm,
                    replicas: 3, state: state)
            }, &shards)
        self.shards = shards
        (ids.table, ids.shard) = (10, 10)
        let placements = (UInt32(1)...3).map {
            Placement(replica: ReplicaID($0), node: NodeID($0), disk: 0)
        }
        for placement in placements {
            let node = Node(
                id: placement.node, name: "n\(placement.node)", rpcAddress: "host:1",
                adminAddress: "host:2", zone: "", isSpare: false, diskCount: 1)
            nodes.add(node, now: .origin)
            let admission = Admission(
                connection: ConnectionID(UInt64(node.id.rawValue)), incarnation: 1, version: "",
                formatVersions: .supported(), record: node, isNew: false)
            nodes.connect(admission, now: .origin)
        }
        let group = Group(id: Self.group, engine: .lsm, placements: placements, state: .active)
        groups.insert(GroupRecord(group: group), on: &nodes)
        groups.lead(Self.group, from: NodeID(1), on: &nodes)
        groups.update(Self.group) { $0.isServing = true }
    }

    var runtime: RuntimeSettings { RuntimeSettings(settings) }

    func serves(_ group: GroupStatus) -> Bool { group.isServing }
    func wallClock(_ now: Instant) -> UInt64 { 1_000 }
    func restoreReplicas(of shard: Shard, _ table: Table) -> QuorumRestoreReplicas? { nil }
    func pagesAwaitingBackup(in groups: Set<GroupID>) -> UInt64 { 0 }
    func nameClaims(for tables: [Table]) -> [NameClaim] { [] }
    func lackingNodes(of group: GroupStatus) -> [NodeID] { [] }
    func backupUploader(of group: GroupID) -> NodeID? { nil }
    func requestRate(of group: GroupID) -> UInt64 { 0 }
    func obstacleToRebalance() -> String? { nil }

    func compare(_ shard: Shard, in group: GroupID, above: LogIndex) -> DigestComparison {
        comparison
    }

    func isBackedUp(_ log: GroupID, through entry: GroupBackup.Entry) -> Bool {
        entry.index <= backedUpIndex
    }

    func nextRebalanceStep(_ limits: RebalanceLimits, isSettled: Bool, balancesLoad: Bool)
        -> RebalanceStep?
    {
        limits.leaders.contains(Self.group) ? nil : rebalanceStep
    }

    func forecastRebalance(_ limits: RebalanceLimits, now: Instant) -> RebalancePlan {
        RebalancePlan(steps: [], isCut: false, before: balance, after: balance, bytes: 0)
    }
}

extension OperationSnapshot {
    /// Describes a step that began at `Instant.origin` and has sent nothing.
    init(_ record: OperationRecord) {
        self.init(
            record: record, isPaused: record.isPaused, mayHaveSent: false, isHoldDue: true,
            reportedBytes: 0, progressedAt: .origin, copied: CopyProgress())
    }
}

extension CommandOutcome {
    static let success = CommandOutcome(id: 1, controllerTerm: Term(1), error: nil)
}

extension [OperationAction] {
    var requestedCommands: [NodeCommand.Action] {
        compactMap { if case .request(let command, _, _) = $0 { command } else { nil } }
    }

    var heldShards: [ShardID] {
        compactMap { if case .holdAllReplicas(let shard, _) = $0 { shard } else { nil } }
    }

    /// The metadata change, with the record as the runner would store it.
    var metadataChange: OperationChange? {
        for action in self {
            switch action {
            case .store(let change), .advance(let change), .storeHiddenTable(_, _, let change):
                return change
            case .finish(var change, let step, let outcome, _):
                (change.record.step, change.record.outcome) = (step, outcome)
                return change
            default: continue
            }
        }
        return nil
    }
}
