// Networks that are cut and disks that fill.

import KVBase
import NodeCore
import ShardCore

@testable import ControllerCore

extension ClusterSimulation {
    /// Cuts nodes off from the controller, or lets them come back.
    func cutOff(_ isCutOff: Bool, where matches: (SimNode) -> Bool) {
        for index in nodes.indices where matches(nodes[index]) {
            nodes[index].isCutOff = isCutOff
            if isCutOff { disconnect(index) }
        }
    }

    /// Nodes reach those on their side only. Leaders without a majority there step down.
    func part(_ side: (SimNode) -> Int) {
        for index in nodes.indices { nodes[index].side = side(nodes[index]) }
        for index in nodes.indices {
            for group in nodes[index].leads.keys.sorted() {
                let voters = memberships[group]?.voters ?? []
                let reached = voters.count { voter in
                    nodes.contains {
                        $0.isRunning && $0.side == nodes[index].side
                            && $0.replicas.contains { $0.replica.id == voter }
                    }
                }
                if reached <= voters.count / 2 { nodes[index].leads[group] = nil }
            }
        }
    }

    /// Records of the group's shards.
    func bytes(of group: GroupID) -> UInt64 {
        (states[group]?.state.shards.elements ?? []).reduce(0) {
            $0 + (traffic?.bytes(of: $1.shard.range) ?? 0)
        }
    }

    /// The replicas of a node take from its capacity what they hold, new ones as far as they have come.
    func fill(_ index: Int) {
        guard let capacity = nodes[index].capacity else { return }
        var used: UInt64 = 0
        for (group, replica) in nodes[index].replicas {
            let members = memberships[group.id]
            let isWhole = members?.voters.contains(replica.id) ?? true
            let parts = isWhole ? 3 : min(3, members?.beats[replica.id] ?? 0)
            used += bytes(of: group.id) / 3 * UInt64(parts)
        }
        nodes[index].freeBytes = capacity - min(used, capacity)
        guard used >= capacity else { return }
        nodes[index].diskFailed = true
        nodes[index].leads = [:]
    }

    /// Voters of each group that run on a disk that works.
    var goodCopies: [GroupID: Int] {
        var counts: [GroupID: Int] = [:]
        for (group, members) in memberships {
            counts[group] = members.voters.count { voter in
                nodes.contains {
                    $0.isRunning && !$0.diskFailed
                        && $0.replicas.contains { $0.replica.id == voter }
                }
            }
        }
        return counts
    }
}
