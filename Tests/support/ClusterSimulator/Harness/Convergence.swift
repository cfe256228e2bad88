// The states that a cluster must reach once faults have ended.

import KVBase
import QuorumCore
import ReplicationCore
import ShardCore
import SimulatedHosts

@testable import ControllerCore
@testable import NodeRuntime

/// Each optional property describes the first unmet condition, or is nil.
struct Convergence {
    private static let noController = "no controller is active"

    private let cluster: SimulatedCluster

    init(_ cluster: SimulatedCluster) { self.cluster = cluster }

    var startupProblem: String? {
        guard let core = cluster.core else { return Self.noController }
        if let node = cluster.nodes.first(where: { $0.id == .none }) {
            return "\(node.name) has not joined"
        }
        if core.formatVersion < cluster.configuration.controllerOptions.initialFormat {
            return "the format version is still \(core.formatVersion.rawValue)"
        }
        return core.groups.elements.isEmpty ? "there are no groups" : unfinishedWork
    }

    /// Operations finish, and every group has a leader and all its replicas.
    var unfinishedWork: String? {
        guard let core = cluster.core else { return Self.noController }
        if core.proceduresInFlight > 0 { return "a table is still being created or dropped" }
        for status in core.storedOperations
        where !status.record.isFinished && status.record.step != .proposed {
            let record = status.record
            return "operation \(record.id) (\(record.kind)) is \(record.step)"
                + "\(record.isPaused ? ", paused" : ""): \(status.note) \(record.outcome)"
        }
        return core.groups.elements.lazy.compactMap(replicationProblem).first
    }

    /// How much longer than usual settling may take. A lost hint store of a sloppy table stays in its group for five
    /// minutes, in case its disk returns, and a drain of its node waits for that.
    var graceForLostHints: Nanoseconds {
        guard let core = cluster.core else { return .zero }
        let isLost = core.groups.elements.contains { group in
            isSloppy(group, core) && group.stored.others.contains { core.records.isLost(extra: $0) }
        }
        return isLost ? .seconds(300) : .zero
    }

    /// Drained nodes return to service, and obsolete copies are deleted.
    var pendingCleanup: String? {
        guard let core = cluster.core else { return Self.noController }
        if let held = core.nodes.elements.first(where: \.isHeld) {
            return "\(held.record.name) is still drained"
        }
        if let former = core.pendingDeletions.former.elements.first?.record {
            return "group \(former.group) still holds shard \(former.shard)"
        }
        return core.pendingDeletions.retired.elements.first.map {
            "replica \($0.replica) is not deleted"
        }
    }

    /// Where possible, groups span zones.
    var misplacement: String? {
        guard let core = cluster.core else { return Self.noController }
        return core.groups.elements.lazy.compactMap { zoneProblem(of: $0, core) }.first
    }

    /// No replica stays on a dead node while another node could take it. A group's hint node cannot.
    var pendingRepair: String? {
        guard let core = cluster.core else { return Self.noController }
        let targets = cluster.nodes.filter {
            $0.process.isRunning && core.nodes[$0.id]?.isHeld == false && !$0.isDiskTight
        }
        for group in core.groups.elements {
            let hosts = hosts(of: group)
            guard let dead = hosts.first(where: { !$0.process.isRunning }),
                let free = targets.first(where: { target in
                    !hosts.contains { $0 === target }
                        && !isHintNode(target, of: group, core)
                })
            else { continue }
            return "group \(group.record.id) is still on \(dead.name) instead of \(free.name): "
                + (core.repairWait?.reason ?? "repair gives no reason")
        }
        return nil
    }

    /// The target of an unfinished replacement is none. One that lost a sloppy table's hints remains one for five minutes.
    private func isHintNode(_ node: SimulatedNode, of group: GroupStatus, _ core: Controller)
        -> Bool
    {
        let id = group.record.id
        guard let placement = group.stored.others.first(where: { $0.node == node.id }),
            placement.replica != core.operations.working(on: id)?.record.new.replica
        else { return false }
        return node.hasQuorumReplica(of: id) || isSloppy(group, core)
    }

    private func isSloppy(_ group: GroupStatus, _ core: Controller) -> Bool {
        core.owners.of(group.record.id).contains { status in
            core.shards[status.shard].flatMap { core.tables[$0.table]?.quorum?.isSloppy } == true
        }
    }

    private func hosts(of group: GroupStatus) -> [SimulatedNode] {
        group.record.placements.compactMap { cluster.node($0.node) }
    }

    private func replicationProblem(of group: GroupStatus) -> String? {
        let id = group.record.id
        guard !group.record.isRaftGroup || (group.hasLeader && group.isServing), group.lacking == 0
        else {
            let replicas = cluster.nodes.flatMap(\.replicas).filter { $0.group == id }
            return "group \(id) is unavailable or under-replicated: \(replicas)"
        }
        for placement in group.record.placements {
            let replica = cluster.node(placement.node)?.server?.replicas[id]
            guard let replica, replica.id == placement.replica, !replica.isFailed else {
                return "replica \(placement.replica) of group \(id) is missing or has failed"
            }
            // It abstains from elections, so the loss of another replica would be a second fault.
            if group.record.placements.count > 2, replica.core.isRolledBack {
                return "replica \(placement.replica) of group \(id) is still rolled back"
            }
        }
        return nil
    }

    private func zoneProblem(of group: GroupStatus, _ core: Controller) -> String? {
        let zones = Set(hosts(of: group).map(\.zone))
        guard cluster.configuration.zones > 0, zones.count < group.record.placements.count else {
            return nil
        }
        let regular = core.nodes.elements.filter { !$0.record.isSpare }
        let replicas = regular.reduce(0) { $0 + $1.replicas }
        let better = regular.first {
            !zones.contains($0.record.zone) && $0.replicas * regular.count <= replicas
        }
        return better.map {
            "group \(group.record.id) has two replicas in one zone, and none on \($0.record.name)"
        }
    }
}
