import KVBase
import QuorumCore
import ShardCore

@testable import ControllerCore

/// The cluster that operations read, without a controller. Nodes n1 to n5 are live, and n4 and n5 are
/// spares. Groups 1 and 2 have replicas on n1 to n3, and n1 leads both. Shards 1 and 2 of table 1 are in group 1.
struct FakeClusterState {
    static let start = Instant.origin + .seconds(100)

    let settings = ControllerSettings(name: "test")
    var runtime = RuntimeSettings(ControllerSettings(name: "test"))
    var formatVersion = FormatVersion.highest
    var nodes = Nodes()
    var groups = Groups()
    var tables: Tables
    var shards: Shards
    var owners = Owners()
    var operations = Operations([], next: 1, now: start)
    var pendingDeletions = PendingDeletions([], [])
    var ids = IDAllocators()
    var pendingRepairs: [(group: GroupID, node: NodeID)] = []
    var disksAwaitedByRepairs: [Placement] = []
    var obstacle: String?
    var verdicts = ReplicaVerdicts()

    /// With a quorum policy, the groups have no leader.
    init(quorum: QuorumPolicy? = nil) {
        let ranges = [KeyRange(start: [], end: [9]), KeyRange(start: [9], end: nil)]
        shards = Shards(
            nil,
            zip([1, 2], ranges).map {
                Shard(
                    id: ShardID($0), table: TableID(1), range: $1, group: GroupID(1),
                    epoch: Epoch(3), state: .active)
            })
        let table = Table(
            id: TableID(1), name: "t", partitioning: .range, engine: .lsm, replicas: 3,
            state: .active, quorum: quorum)
        tables = Tables([table], &shards)
        ids.replica = 100
        for number: UInt32 in 1...5 {
            let node = Node(
                id: NodeID(number), name: "n\(number)", rpcAddress: "", adminAddress: "", zone: "",
                isSpare: number > 3, diskCount: 1)
            nodes.add(node, now: Self.start)
            let admission = Admission(
                connection: ConnectionID(UInt64(number)), incarnation: 1, version: "",
                formatVersions: .supported(), record: node, isNew: true)
            nodes.connect(admission, now: Self.start)
            nodes.update(node.id) { $0.hasReported = true }
        }
        for number: UInt32 in 1...2 { addGroup(number, hasLeader: quorum == nil) }
        guard quorum != nil else { return }
        let replicas = [11, 12, 13].map { ReplicaID($0) }
        let placement = QuorumPlacement(epoch: Epoch(1), owners: replicas, hintReplicas: [])
        owners.applyStored(
            OwnerRecord(shard: ShardID(1), placement: placement, firsts: replicas), in: GroupID(1))
    }

    /// The replica of group g on node n has the ID 10 g + n.
    static func placement(on node: UInt32, in group: UInt32 = 1) -> Placement {
        Placement(replica: ReplicaID(10 * group + node), node: NodeID(node), disk: 0)
    }

    static func report(of replica: ReplicaID, in group: GroupID = GroupID(1)) -> ReplicaReport {
        ReplicaReport(
            group: group, replica: replica, role: .follower, state: .active, term: Term(1),
            lastTerm: Term(1), lastIndex: LogIndex(1_000), commit: LogIndex(1_000),
            applied: LogIndex(1_000), leader: .none, isServing: false)
    }

    private mutating func addGroup(_ number: UInt32, hasLeader: Bool) {
        let (id, placements) = (
            GroupID(number), [1, 2, 3].map { Self.placement(on: $0, in: number) }
        )
        let group = Group(
            id: id, engine: .lsm, placements: placements, state: .active, isRaftGroup: hasLeader)
        groups.insert(GroupRecord(group: group, createdMask: 7), on: &nodes)
        groups.update(id) { $0.reports = placements.map { Self.report(of: $0.replica, in: id) } }
        guard hasLeader else { return }
        groups.install(GroupLeader(group: id, term: Term(1), node: NodeID(1)), on: &nodes)
        groups.update(id) { status in
            status.isServing = true
            status.reports[0]?.role = .leader
            status.reports[0]?.isServing = true
        }
    }

    /// Sets the members that the leader of group 1 reports.
    mutating func report(members: [(UInt32, MemberReport.Role, match: UInt64)]) {
        groups.update(GroupID(1)) { status in
            status.reports[0]?.members = members.map {
                MemberReport(
                    replica: ReplicaID($0.0), role: $0.1, match: LogIndex($0.match),
                    snapshotBytes: nil)
            }
        }
    }

    mutating func stop(_ numbers: UInt32...) {
        for number in numbers { nodes.update(NodeID(number)) { $0.health = .down } }
    }
}

extension FakeClusterState: ReplacementCluster, NodeDrainCluster, OwnerRecoveryCluster,
    ShardOperationCluster, FormerShardCluster
{
    func wallClock(_ now: Instant) -> UInt64 { (now - .origin).count / 1_000_000 }
    func isPast(_ at: UInt64, by time: Nanoseconds, now: Instant) -> Bool {
        wallClock(now) >= at + time.count / 1_000_000
    }
    func bytes(of group: GroupID) -> UInt64 { 4_096 }
    func bytesToCopy(of id: GroupID) -> UInt64 { 1 << 30 }
    func isLagging(_ replica: ReplicaID) -> Bool { false }
    func isGood(_ index: Int, in group: GroupStatus) -> Bool { true }
    func reasonToAbandon(of record: OperationRecord, in group: GroupStatus) -> String? { nil }
    func isHeldUp(_ status: OperationStatus) -> Bool { false }
    func checkServes(_ group: GroupStatus) {}
    func checkMajority(of group: GroupStatus) {}
    func isStandIn(_ plan: Replacement, avoiding avoided: [NodeID]) -> Bool { plan.isSpare }
    func describe(_ plan: Replacement) -> String { "uses \(name(plan.node))" }
    func arrival(at node: NodeStatus) -> DatabaseError? { nil }
    func hasHintReplica(_ node: NodeID) -> Bool { false }
    func serves(_ group: GroupStatus) -> Bool { true }
    func lackOfService(_ group: GroupStatus) -> String { "" }
    func obstacle(to record: OperationRecord, _ work: ShardWork) -> String? { obstacle }
    func objection(toHandover work: ShardWork) -> String? { nil }
    func objection(toFallbackCopy record: OperationRecord, _ work: ShardWork, now: Instant)
        -> String?
    { nil }

    func placer(now: Instant) -> ReplicaPlacer {
        let sites = nodes.elements.filter { $0.record.isSpare && $0.isLive }.map {
            ReplicaPlacer.Site(node: $0.record.id, disks: [ReplicaPlacer.Disk()])
        }
        return ReplicaPlacer(sites, reservedPercent: 0)
    }

    /// Chooses the first live spare with the fewest replicas.
    private func choose(
        _ group: GroupID, _ old: Placement, avoiding avoided: [NodeID], _ placer: ReplicaPlacer
    ) -> Result<Replacement, DatabaseError> {
        let sites = placer.sites.elements.filter { !avoided.contains($0.node) }
        guard let site = sites.min(by: { $0.replicas < $1.replicas }) else {
            return .failure(DatabaseError(.refused, "no node is left"))
        }
        return .success(
            Replacement(
                group: group, old: old, node: site.node, disk: 0, isSpare: true, bytes: 0,
                skipped: []))
    }

    func chooseNode(
        for record: OperationRecord, only: NodeID, avoiding avoided: [NodeID], allowsDegraded: Bool,
        now: Instant
    ) -> Result<Replacement, DatabaseError> {
        choose(record.group, record.old, avoiding: avoided, placer(now: now))
    }

    func replacement(
        of old: Placement, in group: GroupID, _ preference: ReplicaPlacer.Preference,
        with only: NodeID, _ freeSpace: ReplicaPlacer.SpaceRequirement, among placer: ReplicaPlacer
    ) -> Result<Replacement, DatabaseError> {
        choose(group, old, avoiding: [], placer)
    }

    func planReplacement(
        of name: String, in id: GroupID, with wanted: String?, isNamed: Bool,
        after last: Replacement?, among placer: ReplicaPlacer
    ) throws(DatabaseError) -> Replacement {
        let old = Self.placement(on: try nodes.find(name).record.id.rawValue, in: id.rawValue)
        return try choose(id, old, avoiding: [], placer).get()
    }
}

extension OperationSnapshot {
    /// A step that has just begun.
    init(starting record: OperationRecord) {
        self.init(
            record: record, isPaused: record.isPaused, mayHaveSent: false, isHoldDue: true,
            reportedBytes: 0, progressedAt: FakeClusterState.start, copied: CopyProgress())
    }
}

extension [OperationAction] {
    /// The metadata change, with the final step and outcome of an operation that ends.
    var storedChange: OperationChange? {
        for action in self {
            switch action {
            case .store(let change), .advance(let change): return change
            case .begin(let new): return new.change
            case .finish(var change, let step, let outcome, _):
                (change.record.step, change.record.outcome) = (step, outcome)
                return change
            default: continue
            }
        }
        return nil
    }

    var nodeCommands: [NodeCommand.Action] {
        compactMap {
            switch $0 {
            case .sendToNode(let command, _), .command(let command, _, _): command
            default: nil
            }
        }
    }

    var logCommands: [ShardCommand] {
        compactMap { if case .send(let command, _, _) = $0 { command } else { nil } }
    }

    var lastNote: String? {
        compactMap { if case .note(let text) = $0 { text } else { nil } }.last
    }
}
