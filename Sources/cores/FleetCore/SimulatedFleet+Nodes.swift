// Simulated nodes come, report, die and return.

import ControllerCore
import KVBase
import ShardCore

extension SimulatedFleet {
    // MARK: Coming and going

    /// The node's process dies: its connections break.
    public mutating func kill(_ place: Int) { kill([place]) }

    /// All at the same moment.
    mutating func kill(_ places: [Int]) {
        let dying = places.filter { !nodes[$0].isDead }
        for place in dying { nodes[place].isDead = true }
        for place in dying {
            for held in nodes[place].replicas.elements {
                settle(held.group)
                if !isControlled, groups[held.group]?.leader == ReplicaID.none { elect(held.group) }
            }
        }
        for place in dying {
            step("a node's connection breaks", .connectionClosed(nodes[place].connection))
        }
    }

    /// It runs again, with all that it had.
    public mutating func revive(_ place: Int) {
        guard nodes[place].isDead else { return }
        nodes[place].isDead = false
        connect(place)
        register(place)
    }

    // MARK: Reports

    /// Calls no non-mutating method of the fleet: the compiler copies the whole fleet for each such call.
    mutating func heartbeat(of place: Int, shards: [ShardReport]) -> NodeHeartbeat {
        nodes[place].sequence += 1
        let node = nodes[place]
        let disks = disks(of: place)
        let replicas = node.reports(in: groups, now: now)
        let led = replicas.filter { $0.role == .leader }.map(\.group)
        var silent: [ReplicaID] = []
        for id in led {
            for voter in groups[id]?.voters ?? [] {
                if let peer = placeOfNode[voter.node], !nodes[peer].isDead { continue }
                silent.append(voter.replica)
            }
        }
        let copies = shardCopies.elements.filter { led.contains($0.group) }.map { [now] coming in
            CopyReport(
                shard: coming.shard, epoch: coming.epoch, isWhole: coming.copy.isWhole(now),
                bytes: coming.copy.bytes(now), records: 0, isThrottled: false)
        }
        return NodeHeartbeat(
            node: node.id, incarnation: node.connection.number, sequence: node.sequence,
            mapRevision: .none, loopDelay: .zero, disks: disks,
            replicas: replicas, shards: shards + (traffic?.takeSizes(of: led) ?? []),
            load: traffic?.load(of: node.id, leading: led), copies: copies,
            digests: node.digests(in: groups),
            silentFollowers: silent)
    }

    func isLive(_ node: NodeID) -> Bool {
        placeOfNode[node].map { !nodes[$0].isDead } ?? false
    }

    /// What a node says of its replicas.
    public func reports(of place: Int) -> [ReplicaReport] {
        nodes[place].reports(in: groups, now: now)
    }

    /// With what the node's replicas have by now.
    mutating func disks(of place: Int) -> [DiskReport] {
        var perDisk = nodes[place].disks.map { _ in UInt64(0) }
        if traffic != nil {
            for held in nodes[place].replicas.elements where Int(held.disk) < perDisk.count {
                perDisk[Int(held.disk)] += bytes(of: held)
            }
        }
        return nodes[place].disks(holding: perDisk)
    }

    /// Records of a replica, as far as they have come.
    mutating func bytes(of held: SimulatedNode.Held) -> UInt64 {
        let learner = groups[held.group]?.learners.first { $0.place.replica == held.replica }
        return learner?.copy.bytes(now) ?? traffic?.bytes(of: held.group) ?? 0
    }
}
