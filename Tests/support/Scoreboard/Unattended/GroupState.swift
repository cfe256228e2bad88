// The true state of a group during one step, from the fleet model alone.

import FleetCore
import KVBase
import ShardCore

struct GroupState {
    struct Voter {
        var replica: ReplicaID
        var node: Int
        var isCurrent: Bool
    }

    /// A follower that lacks the writes of more than this is not current.
    private static let lagSecondsMax = 10.0

    var id: GroupID
    var bytes: Double
    /// Per second.
    var requests: Requests
    /// The share of `requests` that it can serve.
    var served: Double
    var leader: Int?
    var voters: [Voter]

    /// Of the groups that hold data. `intensity` is the factor on all rates.
    static func all(in bed: Testbed, intensity: Double) -> [GroupState] {
        let model = bed.fleet.model
        return model.groups.elements.compactMap { group in
            let bytes = bed.traffic.bytes(of: group.id)
            guard bytes > 0 else { return nil }
            let requests = bed.traffic.requests(of: group.id) * intensity
            let tolerated = UInt64(requests.batches * lagSecondsMax)
            let voters = group.voters.compactMap { voter in
                model.indexOfNode[voter.node].map {
                    Voter(
                        replica: voter.replica, node: $0,
                        isCurrent: model.isCurrent(voter, in: group, within: tolerated))
                }
            }
            return GroupState(
                id: group.id, bytes: Double(bytes), requests: requests,
                served: Double(model.servedPercent(of: group)) / 100,
                leader: voters.first { $0.replica == group.leader }?.node, voters: voters)
        }
    }

    func isHeld(by node: Int) -> Bool { voters.contains { $0.node == node } }
}

/// The true state of a node during one step.
struct NodeState {
    var zone: String
    var fault: Incident.Kind?
    var totalBytes: Double
    var freeBytes: Double
    var isFull: Bool

    static func all(in bed: Testbed, faults: [Int: Incident.Kind]) -> [NodeState] {
        bed.fleet.nodes.enumerated().map { number, node in
            let disk = node.latestDisks.first
            return NodeState(
                zone: node.zone, fault: faults[number], totalBytes: Double(disk?.totalBytes ?? 0),
                freeBytes: Double(disk?.freeBytes ?? 0), isFull: disk?.state == .full)
        }
    }
}

extension [NodeState] {
    /// The share of all working disks that is in use.
    var fill: Double {
        let working = filter { $0.fault?.isPermanent != true }
        let total = working.reduce(0) { $0 + $1.totalBytes }
        return total > 0 ? 1 - working.reduce(0) { $0 + $1.freeBytes } / total : 0
    }
}
