import KVBase
import ShardCore

/// Decides whether a move out of one group can be a handover, which copies no data (docs/internals/operations.md).
struct HandoverPolicy {
    private let cluster: ClusterRecords
    private let source: GroupID
    /// The reason why no move out of the source group can be a handover, whatever its target, or nil if handovers are
    /// allowed.
    private let generalObjection: String?

    /// Pass the shard's `table` when a target is chosen. A new group on the source's disks has the kind of the source,
    /// which is not that of a table whose engine or replica count changes.
    init(
        _ cluster: ClusterRecords, from source: GroupID, for table: Table? = nil,
        forcesCopy: Bool = false
    ) {
        (self.cluster, self.source) = (cluster, source)
        if forcesCopy {
            generalObjection = "a copy was requested"
        } else if let table, let group = cluster.groups[source], group.kind != GroupKind(table) {
            generalObjection = "the groups differ in engine or replicas"
        } else if !cluster.settings.allowsHandovers {
            generalObjection = "the controller setting moves.handover is off"
        } else {
            generalObjection = nil
        }
    }

    private var sourceDisks: [Placement] { cluster.groups[source]?.record.placements ?? [] }

    // MARK: The method

    func method(for target: TargetChoice) -> MoveMethod {
        let objection =
            target.formsOn.isEmpty
            ? objection(to: target.group) : objection(toNewGroupOn: target.formsOn)
        return objection.map { MoveMethod(.copy, because: $0) }
            ?? MoveMethod(.handover, because: "both groups have their replicas on the same disks")
    }

    /// Returns why a move to the `target` group must copy the data, or nil if it can be a handover now.
    func objection(to target: GroupID) -> String? {
        guard let group = cluster.groups[target] else { return "there is no group \(target)" }
        if let objection = objection(toNewGroupOn: group.record.placements) { return objection }
        guard group.record.engine == cluster.groups[source]?.record.engine else {
            return "the groups use different storage engines"
        }
        return instability(of: target)
    }

    private func objection(toNewGroupOn placements: [Placement]) -> String? {
        if let generalObjection { return generalObjection }
        guard hasSourceNodes(placements) else { return "the groups are not on the same nodes" }
        guard placements.allSatisfy({ sourceDisks.contains(where: $0.sharesDisk) }) else {
            return "the groups are on different disks of their nodes"
        }
        return instability(of: source)
    }

    /// Returns why the group is not stable enough for a handover, or nil. A replica that cannot take part
    /// needs a snapshot of its whole group afterwards, which is accepted only for nodes that are down.
    private func instability(of id: GroupID) -> String? {
        guard let group = cluster.groups[id] else { return "there is no group \(id)" }
        let change = cluster.operations.open.first {
            $0.record.group == id && !$0.isProposed
                && ($0.record.kind.bringsReplica || $0.record.kind == .revive)
        }
        if let change {
            return "operation \(change.record.id) is changing the replicas of group \(id)"
        }
        if cluster.verdicts.hasOutvotedReplica(group) {
            return "a replica of group \(id) has wrong records (RK042)"
        }
        var liveCount = 0
        for (placement, report) in zip(group.record.placements, group.reports)
        where cluster.nodes[placement.node]?.isLive == true {
            guard let report, report.state == .active, !cluster.isLagging(placement.replica) else {
                return
                    "the replica of group \(id) on \(cluster.name(placement.node)) is not up to date"
            }
            guard report.members.allSatisfy({ $0.role == .voter }) else {
                return "the members of group \(id) are changing"
            }
            liveCount += 1
        }
        return liveCount > group.record.placements.count / 2
            ? nil : "group \(id) has no live majority"
    }

    // MARK: Targets

    /// Returns whether copying to `placements` would spread the data, which a handover cannot do. That is the case if
    /// the nodes differ from the source group's, or if a target disk has more free space than the source's disk on the
    /// same node, by over a tenth of the target disk's size.
    func spreadsData(to placements: [Placement]) -> Bool {
        guard hasSourceNodes(placements) else { return true }
        return sourceDisks.contains { old in
            guard let new = placements.first(where: { $0.node == old.node }),
                let disks = cluster.nodes[old.node]?.disks,
                Int(max(old.disk, new.disk)) < disks.count
            else { return false }
            let (from, to) = (disks[Int(old.disk)], disks[Int(new.disk)])
            return to.freeBytes > from.freeBytes + to.totalBytes / 10
        }
    }

    /// Plans a new group on the source group's disks. Returns nil if a move to the new group would not be a handover,
    /// or if a disk cannot take another replica. The leader is on `wanted`, or by default on a node that does not lead
    /// the source group.
    func newGroup(ledBy wanted: NodeID? = nil, in placer: ReplicaPlacer) -> TargetChoice? {
        let placements = sourceDisks.map { Placement(replica: .none, node: $0.node, disk: $0.disk) }
        guard cluster.groups[source]?.lacking == 0, objection(toNewGroupOn: placements) == nil
        else { return nil }
        for placement in placements {
            let wish = ReplicaPlacer.Constraints(
                bytes: 0, preference: .share, only: placement.node, space: .enough)
            guard cluster.nodes[placement.node]?.isFit(disk: placement.disk) == true,
                placer.best(for: wish).place != nil,
                placer.lackOfSpace(at: placement, for: 0, .enough) == nil
            else { return nil }
        }
        let others = placements.map(\.node).filter { $0 != cluster.serving(source) }
        let leader = wanted ?? cluster.likelyLeader(on: others)
        return TargetChoice(
            group: .none,
            formsOn: placements.filter { $0.node == leader }
                + placements.filter { $0.node != leader },
            grounds: "a new group on the same disks needs no copy", choosesLeader: true)
    }

    func isOnSource(_ node: NodeID) -> Bool { sourceDisks.contains { $0.node == node } }

    private func hasSourceNodes(_ placements: [Placement]) -> Bool {
        placements.count == sourceDisks.count && placements.allSatisfy { isOnSource($0.node) }
    }
}
