// Quorums, elections and leader transfers in simulated groups.

import KVBase
import ShardCore

extension Fleet {
    struct Election: Sendable {
        var endsAt: Instant
        var group: GroupID
        var replica: ReplicaID
        var term: Term
        var node: Int
    }

    /// How long a group without a leader waits for a controller before a voter campaigns.
    private static let campaignDelay = Nanoseconds.seconds(3)

    // MARK: Quorums

    /// Returns whether a majority of `voters` (by default the group's) are running, and on the same side of any network
    /// partition.
    func hasMajority(_ id: GroupID, of voters: [Placement]? = nil) -> Bool {
        majoritySide(id, of: voters ?? groups[id]?.voters ?? []) != nil
    }

    private func majoritySide(_ id: GroupID, of voters: [Placement]) -> Int? {
        let sides = voters.compactMap { locate($0, of: id).map { nodes[$0.node].side } }
        return sides.first { side in sides.count { $0 == side } > voters.count / 2 }
    }

    /// Makes the group's leader step down if it does not reach a majority.
    mutating func checkQuorum(_ id: GroupID) {
        guard let group = groups[id], let leader = group.leaderNode,
            majoritySide(id, of: group.voters) != nodes[leader].side
        else { return }
        stepDown(id)
    }

    mutating func checkQuorums(of node: Int) {
        for replica in nodes[node].replicas { checkQuorum(replica.group) }
    }

    func leader(of group: SimulatedGroup, seenFrom node: Int) -> ReplicaID {
        guard let leader = group.leaderNode, nodes[leader].side == nodes[node].side else {
            return .none
        }
        return group.leader
    }

    /// Returns the group. Throws `.notLeader` unless `node` leads it.
    func ledGroup(_ id: GroupID, on node: Int) throws(DatabaseError) -> SimulatedGroup {
        guard let group = groups[id], group.leaderNode == node else {
            throw DatabaseError(.notLeader, "the node does not lead group \(id)")
        }
        return group
    }

    /// Returns the group. Throws `.notLeader` unless `node` leads it and can commit.
    func writableGroup(_ id: GroupID, on node: Int) throws(DatabaseError) -> SimulatedGroup {
        guard hasMajority(id) else { throw DatabaseError(.notLeader, "group \(id) has no quorum") }
        return try ledGroup(id, on: node)
    }

    // MARK: Elections

    mutating func nominate(
        _ replica: ReplicaID, of id: GroupID, term: Term, on node: Int
    ) throws(DatabaseError) {
        guard let delay = timings?.election, delay > .zero else {
            try elect(replica, of: id, term: term, on: node)
            return
        }
        guard hasMajority(id) else { return }
        elections.append(
            Election(endsAt: now + delay, group: id, replica: replica, term: term, node: node))
    }

    /// Schedules an election that no controller asked for, if the group has no leader.
    mutating func campaign(_ id: GroupID) {
        guard let group = groups[id], group.leader == .none, hasMajority(id),
            let (node, slot) = group.voters.compactMap({ locate($0, of: id) }).first
        else { return }
        elections.append(
            Election(
                endsAt: now + Self.campaignDelay, group: id, replica: nodes[node].replicas[slot].id,
                term: group.term.next(), node: node))
    }

    /// Runs the due elections until one is won, and returns the index of the winner's node. Nil if none of them is won.
    mutating func nextWinner() -> Int? {
        while let index = elections.firstIndex(where: { [now] in $0.endsAt <= now }) {
            let due = elections.remove(at: index)
            guard nodes[due.node].isRunning else { continue }
            let hasWon = try? elect(due.replica, of: due.group, term: due.term, on: due.node)
            if hasWon == true { return due.node }
        }
        return nil
    }

    /// Runs an election of `replica` for `term`, makes it the leader if it wins, and returns whether it won. As in
    /// Raft, a voter votes once per term, and only for a log that is at least as recent as its own.
    @discardableResult
    mutating func elect(
        _ replica: ReplicaID, of id: GroupID, term: Term, on node: Int
    ) throws(DatabaseError) -> Bool {
        guard let group = groups[id], let candidate = nodes[node].replica(of: id),
            candidate.id == replica
        else { throw DatabaseError(.fenced, "the node has no replica \(replica)") }
        let own = log(of: candidate, in: group)
        guard term > own.term else { throw DatabaseError(.fenced, "term \(term) is stale") }
        guard group.isVoter(replica) else {
            throw DatabaseError(.refused, "replica \(replica) is not a voter")
        }
        let votes = group.voters.compactMap { locate($0, of: id) }.filter { voter in
            let other = log(of: nodes[voter.node].replicas[voter.slot], in: group)
            return nodes[voter.node].side == nodes[node].side && other.term < term
                && (other.lastTerm, other.lastIndex) <= (own.lastTerm, own.lastIndex)
        }
        nodes[node].updateReplica(of: id) { $0.log.term = term }
        guard votes.count > group.voters.count / 2 else { return false }
        for voter in votes {
            nodes[voter.node].replicas[voter.slot].log = SimulatedLog(
                term: term, lastTerm: term, lastIndex: own.lastIndex.next())
        }
        groups.update(id) { $0.term = term }
        // With `timings`, replicas derive their logs from the group's log.
        if timings != nil { groups.update(id) { $0.append() } }
        setLeader(replica, of: id, on: node)
        return true
    }

    mutating func transfer(
        _ id: GroupID, to replica: ReplicaID, from node: Int
    ) throws(DatabaseError) {
        let group = try ledGroup(id, on: node)
        guard let member = group.members.first(where: { $0.replica == replica }),
            let target = locate(member, of: id)
        else {
            throw DatabaseError(
                .refused, "the target node has no replica that can become the leader")
        }
        let hasWon = try elect(replica, of: id, term: group.term.next(), on: target.node)
        if hasWon, group.leader != replica { transferCount += 1 }
    }

    /// Transfers the group's leadership to another voter, or makes the leader step down if none can win. Used when the
    /// leader is no longer a voter.
    mutating func handOver(_ id: GroupID) {
        if groups[id] != nil, transferToAnyFollower(id) == nil { stepDown(id) }
    }

    /// Transfers the group's leadership to the first other voter that can win an election. Returns the index of that
    /// voter's node, or nil if none can.
    mutating func transferToAnyFollower(_ id: GroupID) -> Int? {
        guard let group = groups[id] else { return nil }
        for voter in group.voters where voter.replica != group.leader {
            guard let node = locate(voter, of: id)?.node else { continue }
            let hasWon = try? elect(voter.replica, of: id, term: group.term.next(), on: node)
            if hasWon == true { return node }
        }
        return nil
    }

    // MARK: Leadership

    mutating func setLeader(_ replica: ReplicaID, of id: GroupID, on node: Int) {
        clearLeader(of: id)
        groups.update(id) {
            ($0.leader, $0.leaderNode, $0.backlogs[replica]) = (replica, node, nil)
        }
        nodes[node].leads.append(id)
        nodes[node].leads.sort()
        for index in outages.indices where outages[index].group == id && outages[index].to == nil {
            outages[index].to = now
        }
    }

    mutating func clearLeader(of id: GroupID) {
        guard let node = groups[id]?.leaderNode else { return }
        nodes[node].leads.removeAll { $0 == id }
        groups.update(id) { ($0.leader, $0.leaderNode) = (.none, nil) }
    }

    /// Removes the group's leader, and records the start of an outage.
    mutating func stepDown(_ id: GroupID) {
        clearLeader(of: id)
        outages.append(SimulatedOutage(group: id, from: now, to: nil))
    }

    mutating func stepDown(node: Int) {
        for id in nodes[node].leads { stepDown(id) }
    }
}
