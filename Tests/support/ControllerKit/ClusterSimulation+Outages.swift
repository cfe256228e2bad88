// Networks that are cut and disks that fill.

import KVBase
import NodeCore
import ShardCore

@testable import ControllerCore
@testable import FleetCore

extension ClusterSimulation {
    /// Cuts nodes off from the controller, or lets them come back.
    func cutOff(_ isCutOff: Bool, where matches: (SimulatedNode) -> Bool) {
        for index in nodes.indices where matches(nodes[index]) {
            faults[index].isCutOff = isCutOff
            if isCutOff { disconnect(index) }
        }
    }

    /// Nodes reach those on their side only. Leaders without a majority there step down.
    func part(_ side: (SimulatedNode) -> Int) {
        for index in nodes.indices { nodes[index].side = side(nodes[index]) }
        for group in fleet.groups.elements { fleet.checkQuorum(group.id) }
    }

    func failDisk(node index: Int) {
        faults[index].diskFailed = true
        fleet.stepDown(node: index)
    }

    /// The node keeps running, and keeps its identity.
    func loseReplicas(node index: Int) {
        fleet.stepDown(node: index)
        nodes[index].replicas = []
    }

    /// Records of the group's shards.
    func bytes(of group: GroupID) -> UInt64 {
        (states[group]?.state.shards.elements ?? []).reduce(0) {
            $0 + (traffic?.bytes(of: $1.shard.range) ?? 0)
        }
    }

    /// The replicas of a node take from its capacity what they hold, new ones as far as they have come.
    func fill(_ index: Int) {
        guard let capacity = faults[index].capacity else { return }
        var used: UInt64 = 0
        for replica in nodes[index].replicas {
            let isWhole = fleet.groups[replica.group]?.isVoter(replica.id) ?? true
            let parts = isWhole ? Self.catchUpBeats : learnerBeats[replica.id] ?? 0
            used += bytes(of: replica.group) / UInt64(Self.catchUpBeats) * UInt64(parts)
        }
        faults[index].freeBytes = capacity - min(used, capacity)
        if used >= capacity { failDisk(node: index) }
    }

    /// Voters of each group that run on a disk that works.
    var goodCopies: [GroupID: Int] {
        var counts: [GroupID: Int] = [:]
        for group in fleet.groups.elements {
            counts[group.id] = group.voters.compactMap { fleet.locate($0, of: group.id) }
                .count { !faults[$0.node].diskFailed }
        }
        return counts
    }
}
