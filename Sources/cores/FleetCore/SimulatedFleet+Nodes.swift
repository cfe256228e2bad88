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

    mutating func heartbeat(of place: Int, shards: [ShardReport]) -> NodeHeartbeat {
        nodes[place].sequence += 1
        let node = nodes[place]
        let disks = disks(of: place)
        let replicas = reports(of: place)
        let led = replicas.filter { $0.role == .leader }.map(\.group)
        var silent: [ReplicaID] = []
        for id in led {
            for voter in groups[id]?.voters ?? [] where !isLive(voter.node) {
                silent.append(voter.replica)
            }
        }
        return NodeHeartbeat(
            node: node.id, incarnation: node.connection.number, sequence: node.sequence,
            mapRevision: .none, loopDelay: .zero, disks: disks,
            replicas: replicas, shards: shards + (traffic?.takeSizes(of: led) ?? []),
            load: traffic?.load(of: node.id, leading: led), copies: copies(into: led),
            digests: digests(of: place),
            silentFollowers: silent)
    }

    func isLive(_ node: NodeID) -> Bool {
        placeOfNode[node].map { !nodes[$0].isDead } ?? false
    }

    /// What a node says of its replicas.
    public func reports(of place: Int) -> [ReplicaReport] {
        // Capturing `self` would copy the whole fleet for each heartbeat.
        nodes[place].replicas.elements.map { [groups, now] held in
            let group = groups[held.group]
            let learner = group?.learners.first { $0.place.replica == held.replica }
            let isVoter = group?.voters.contains { $0.replica == held.replica } ?? false
            let leads = group?.leader == held.replica
            // Whoever is neither has nothing yet.
            let isWhole = isVoter || learner?.copy.isWhole(now) ?? false
            let last = isWhole ? group?.index ?? .none : .none
            let term = group?.term ?? .none
            return ReplicaReport(
                group: held.group, replica: held.replica,
                role: leads ? .leader : isVoter ? .follower : .learner,
                state: learner == nil || isWhole ? .active : .restoring, term: term,
                lastTerm: isWhole ? term : .none, lastIndex: last, commit: last, applied: last,
                leader: group?.leader ?? .none, isServing: leads,
                members: leads ? Self.members(of: group, now: now) : [])
        }
    }

    private static func members(of group: SimulatedGroup?, now: Instant) -> [MemberReport] {
        guard let group else { return [] }
        return group.voters.map {
            MemberReport(
                replica: $0.replica, role: .voter, match: group.index, snapshotBytes: nil)
        }
            + group.learners.map { learner in
                let isWhole = learner.copy.isWhole(now)
                return MemberReport(
                    replica: learner.place.replica, role: .learner,
                    match: isWhole ? group.index : .none,
                    snapshotBytes: isWhole ? nil : learner.copy.bytes(now))
            }
    }

    private func digests(of place: Int) -> [ShardDigest] {
        nodes[place].replicas.elements.flatMap { [groups] held in
            (groups[held.group]?.digests ?? []).map { digest in
                var own = digest
                own.replica = held.replica
                return own
            }
        }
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
