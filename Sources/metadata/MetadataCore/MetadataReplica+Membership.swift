// Brings the Raft membership in line with the roster. A new controller gets its replica ID, becomes a learner and then
// a voter; a leaving one becomes a learner and is then removed.
//
// The leader derives each step from the current state, so the next leader finishes an interrupted change.

import KVBase
import ReplicationCore

/// The leader's membership change in progress.
struct MembershipWork: Sendable {
    static let interval = Nanoseconds.milliseconds(100)
    /// How long to wait before the next attempt after a membership change has failed.
    static let pause = Nanoseconds.milliseconds(500)
    /// A learner becomes a voter once it lags by at most this many entries.
    static let lagMax: UInt64 = 64
    /// A controller counts as live if it has responded within this time.
    static let silenceMax = Nanoseconds.milliseconds(1_000)

    var checkAt = Instant.origin
    var token: UInt64 = 0
    var isUnderWay = false

    mutating func ended(_ token: UInt64, _ error: DatabaseError?, now: Instant) {
        guard token == self.token else { return }
        isUnderWay = false
        if error != nil { checkAt = now + Self.pause }
    }
}

extension MetadataReplica {
    /// Returns, on the leader, how many log entries a member lags behind and whether it has responded recently. Returns
    /// nil if the leader does not track that replica.
    public func progress(of replica: ReplicaID, now: Instant) -> (lag: UInt64, isLive: Bool)? {
        if replica == id { return (0, true) }
        guard let found = core.progress.first(where: { $0.member.replica == replica }) else {
            return nil
        }
        let isLive = found.silence(at: now).map { $0 < MembershipWork.silenceMax } ?? false
        return (found.lag, isLive)
    }

    mutating func workOnMembership(now: Instant, into effects: inout MetadataEffects) {
        guard now >= memberships.checkAt, !memberships.isUnderWay, core.canPropose else { return }
        memberships.checkAt = now + MembershipWork.interval
        let membership = core.membership
        if membership.isJoint { return }
        for member in image.roster.members where member.isLeaving {
            if membership.isVoter(member.replica) {
                let rest = membership.voters.filter { $0.replica != member.replica }
                if !rest.isEmpty { change(.replaceVoters(rest), now: now, into: &effects) }
            } else if membership.contains(member.replica) {
                change(.removeLearner(member.replica), now: now, into: &effects)
            } else {
                propose([.forget(member.replica)], now: now, into: &effects)
            }
            return
        }
        for member in image.roster.members where !membership.isVoter(member.replica) {
            let joining = Member(
                replica: member.replica, node: NodeID(member.replica.rawValue))
            if !member.isJoined {
                if isAlone(at: now) { effects.welcomes.append(member) }
            } else if !membership.contains(member.replica) {
                return change(.addLearner(joining), now: now, into: &effects)
            } else if let seen = progress(of: member.replica, now: now), seen.isLive,
                seen.lag <= MembershipWork.lagMax
            {
                return change(
                    .replaceVoters(membership.voters + [joining]), now: now, into: &effects)
            }
        }
    }

    private mutating func change(
        _ change: MembershipChange, now: Instant, into effects: inout MetadataEffects
    ) {
        memberships.token += 1
        memberships.isUnderWay = true
        run(
            .changeMembership(change, token: memberships.token), now: now, into: &effects)
    }

    /// Returns why the controller `name` must not be removed now, or nil if it may be: it is unknown, the only voter,
    /// or needed for a live quorum. Call it only on the leader, which knows which members are live.
    public func objection(toDismissing name: String, now: Instant) -> DatabaseError? {
        guard let member = image.roster.member(named: name) else {
            let names = image.roster.members.map(\.name).joined(separator: ", ")
            return DatabaseError(
                .refused, "there is no controller \(name); there are \(names)")
        }
        let staying = image.roster.members.filter {
            $0.replica != member.replica && !$0.isLeaving && core.membership.isVoter($0.replica)
        }
        if staying.isEmpty {
            return DatabaseError(
                .refused,
                "\(name) is the only controller; add another one first: "
                    + "kvctl controller add NAME HOST:PORT")
        }
        let dead = staying.filter { progress(of: $0.replica, now: now)?.isLive != true }
        let live = staying.count - dead.count
        let needed = staying.count / 2 + 1
        guard live < needed else { return nil }
        let names = dead.map(\.name).joined(separator: ", ")
        return DatabaseError(
            .refused,
            "removal would lose quorum: without \(name) the controllers are "
                + "\(staying.map(\.name).joined(separator: ", ")), of which \(needed) must answer, "
                + "and \(names) \(dead.count == 1 ? "does" : "do") not; start \(names) first, or "
                + "remove \(dead[0].name) instead")
    }
}
