// What simulated nodes do about replicas, members and leaders.

import ControllerCore
import KVBase
import ShardCore

extension SimulatedFleet {
    // MARK: Commands

    /// Carries out a command of the controller. Returns why not, and after a fence the highest sequencer.
    mutating func carryOut(
        _ action: NodeCommand.Action, on place: Int
    ) -> (error: DatabaseError?, floor: Sequencer) {
        switch action {
        case .createReplica(let group, let replica):
            if groups[group.id] == nil {
                groups.set(SimulatedGroup(group.id, voters: group.placements), for: group.id)
            }
            hold(replica, of: group, on: place)
        case .createLearner(let group, let placement):
            hold(placement.replica, of: group, on: place, disk: placement.disk)
        case .nominate(let group, let replica, let term):
            guard hasMajority(group) else { break }
            elections.append(
                Election(
                    at: now + paces.election, group: group, replica: replica, term: term,
                    place: place))
            if paces.election == .zero { endElections() }
        case .transferLeadership(let id, let replica):
            guard let group = groups[id],
                let next = group.voters.first(where: { $0.replica == replica }),
                let other = placeOfNode[next.node], !nodes[other].isDead
            else {
                return (
                    DatabaseError(
                        .refused, "the target node has no replica that can become the leader"),
                    .zero
                )
            }
            if group.leader != replica { transferCount += 1 }
            lead(id, replica, group.term.next())
        case .addLearner(let id, let placement):
            // It is told again and again.
            guard let group = groups[id], !group.voters.contains(placement),
                !group.learners.contains(where: { $0.place == placement })
            else { break }
            let copy = copy(traffic?.bytes(of: id) ?? 0, at: paces.replica)
            groups.update(id) { $0.learners.append(.init(place: placement, copy: copy)) }
        case .removeLearner(let id, let replica):
            groups.update(id) { $0.learners.removeAll { $0.place.replica == replica } }
        case .replaceVoters(let id, let voters): replace(votersOf: id, by: voters)
        case .reform(let id, let replica, let term, let voters):
            replace(votersOf: id, by: voters)
            lead(id, replica, term)
        case .removeReplica(let id, let replica, _):
            if nodes[place].replicas[id]?.replica == replica { nodes[place].replicas.remove(id) }
        case .shard(let group, let command): return carryOut(command, in: group)
        case .createShard, .dropShard, .holdCopy, .setAside, .write, .mark, .renewPages, .hold,
            .refill, .tellShards, .holdFill, .fillFrom, .readFrom, .probeSource:
            break
        }
        return (nil, .zero)
    }

    private mutating func hold(
        _ replica: ReplicaID, of group: Group, on place: Int, disk: UInt8? = nil
    ) {
        let disk = disk ?? group.placements.first { $0.replica == replica }?.disk ?? 0
        nodes[place].replicas.set(
            SimulatedNode.Held(group: group.id, replica: replica, disk: disk), for: group.id)
    }

    /// Bytes that are on their way from now on.
    mutating func copy(_ bytes: UInt64, at pace: UInt64, receivers: Int = 1) -> SimulatedCopy {
        copiedBytes += bytes
        receivedBytes += bytes * UInt64(receivers)
        guard pace > 0, bytes > 0 else {
            return SimulatedCopy(begunAt: now, endsAt: now, bytes: bytes)
        }
        let (whole, rest) = bytes.quotientAndRemainder(dividingBy: pace)
        let time = Nanoseconds(whole * 1_000_000_000 + UInt64(1_000_000_000).share(rest, of: pace))
        copiesEnd.append(now + time)
        return SimulatedCopy(begunAt: now, endsAt: now + time, bytes: bytes)
    }

    private mutating func replace(votersOf id: GroupID, by voters: [Placement]) {
        guard let group = groups[id] else { return }
        groups.update(id) { group in
            group.voters = voters
            group.learners.removeAll { learner in
                voters.contains { $0.replica == learner.place.replica }
            }
        }
        guard !voters.contains(where: { $0.replica == group.leader }) else { return }
        // A leader that is no voter any more hands over.
        guard let next = voters.first(where: { isLive($0.node) }) else { return settle(id) }
        lead(id, next.replica, group.term.next())
    }

    // MARK: Leaders

    func hasMajority(_ id: GroupID) -> Bool {
        guard let group = groups[id] else { return false }
        return group.voters.count { isLive($0.node) } > group.voters.count / 2
    }

    /// Outages count from now on, and so do those of groups that have no majority already.
    mutating func beginOutages() {
        outages = groups.elements.filter { controller.groups[$0.id] != nil && !hasMajority($0.id) }
            .map { SimulatedOutage(group: $0.id, from: now, to: nil) }
        for outage in outages { groups.update(outage.group) { $0.leader = .none } }
    }

    /// Nobody leads a group any more whose leader or majority is gone.
    mutating func settle(_ id: GroupID) {
        guard let group = groups[id], group.leader != .none else { return }
        let isLed = group.voters.contains { $0.replica == group.leader && isLive($0.node) }
        guard !isLed || !hasMajority(id) else { return }
        groups.update(id) { $0.leader = .none }
        outages.append(SimulatedOutage(group: id, from: now, to: nil))
    }

    /// Those whose time has come: the nominee wins if it can.
    mutating func endElections() {
        let due = elections.filter { $0.at <= now }
        guard !due.isEmpty else { return }
        elections.removeAll { $0.at <= now }
        for election in due where hasMajority(election.group) && !nodes[election.place].isDead {
            guard let group = groups[election.group], election.term > group.term else { continue }
            lead(election.group, election.replica, election.term)
            // It tells at once that it leads.
            if paces.election > .zero { beat(election.place, "heartbeat of a new leader") }
        }
    }

    /// Without a controller: after some seconds one of the voters stands by itself.
    mutating func elect(_ id: GroupID) {
        guard let group = groups[id], hasMajority(id),
            let next = group.voters.first(where: { isLive($0.node) }),
            let place = placeOfNode[next.node]
        else { return }
        elections.append(
            Election(
                at: now + .seconds(3), group: id, replica: next.replica, term: group.term.next(),
                place: place))
    }

    private mutating func lead(_ id: GroupID, _ replica: ReplicaID, _ term: Term) {
        groups.update(id) { group in
            group.leader = replica
            group.term = term
            _ = group.log()
        }
        for place in outages.indices where outages[place].group == id && outages[place].to == nil {
            outages[place].to = now
        }
    }
}
