// Followers that stay behind their leader although node and disk are well: a broken link between the
// two, a disk that is only slow enough, a snapshot that never ends.
//
// The leader's report tells how far each follower is. One that is far behind, in time or in entries, and
// gets no closer for `lag.after` is declared lagging, shown, and replaced by the rule `repair`. When most
// followers of a leader are behind, it is the leader that has too much to do; another replica would be
// behind too.

import KVBase
import ShardCore

/// A follower that is behind its leader, according to the latest report.
public struct Lag: Hashable, Sendable {
    public var group: GroupID
    public var replica: ReplicaID
    public var node: NodeID
    /// The number of entries by which the follower is behind.
    public var entries: UInt64
    /// When the follower was declared lagging, if it has not caught up since.
    public var declaredAt: Instant?
    /// Why the follower was declared lagging, with the figures at that time. Empty if it is not declared lagging.
    public var reason = ""
    /// The term of the leader that reported the lag.
    var term: Term
    var match: LogIndex
    /// When the follower's last replicated index (`match`) last advanced. `isMoving` says whether it advanced in the
    /// latest report.
    var movedAt: Instant
    var isMoving = false
    /// The lag in entries that the follower must get below to count as making progress. It is reset along with `since`.
    var lowest: UInt64
    /// The bytes that the follower has received of the snapshot in progress, or nil without one. `snapshots` counts the
    /// snapshots begun since the lag was last tolerable.
    var snapshotBytes: UInt64?
    var snapshots = 0
    /// The bytes received of an interrupted snapshot, which the leader no longer reports but which may resume. Nil if
    /// there is none.
    fileprivate var interruptedBytes: UInt64?
    /// When the follower last made progress by reducing its lag, or was last within the tolerated lag.
    var since: Instant
    /// The latest time for which the follower is known to have all entries that the leader had then, or nil if no such
    /// time is known.
    fileprivate var caughtUpTo: Instant?
    /// The leader's last log index at the time `goalAt`. Once the follower reaches this index, `caughtUpTo` advances to
    /// `goalAt`.
    fileprivate var goal: LogIndex
    fileprivate var goalAt: Instant
    /// Whether the follower was at most `closeMax` behind at the latest report.
    fileprivate var isClose: Bool
    /// Whether the follower was within `delayMax` and `lag.entries` of its leader when it last received entries.
    fileprivate var isTolerated: Bool
    fileprivate var trend = LagTrend()
    /// Whether the lag was growing while the group was not importing a shard, and has not shrunk since. If so, a later
    /// import does not excuse the lag while the other followers keep up.
    fileprivate var losesWithoutImport = false

    /// A follower that keeps receiving entries may stay this far behind its leader without being declared lagging.
    fileprivate static let delayMax = Nanoseconds.seconds(10)
    /// The largest delay at which a follower still counts as up to date, because such recent entries may be in flight.
    /// If the group's quorum comes to depend on that follower, writes stall for about as long.
    fileprivate static let closeMax = Nanoseconds.seconds(2)
    /// The number of snapshots whose transfer counts as progress for a lagging follower. Needing more shows that
    /// snapshots do not help.
    fileprivate static let snapshotsMax = 2

    /// Returns the extra time that a follower with a partial snapshot may stall: about as long as another node would
    /// need to receive the same bytes.
    static func grace(_ snapshotBytes: UInt64?) -> Nanoseconds {
        .seconds(min(600, (snapshotBytes ?? 0) / (64 << 20)))
    }
}

struct LagRule: Rule {
    private var lags = SortedRecords<ReplicaID, Lag>()
    /// The groups in which most followers are behind, which points to an overloaded leader.
    private(set) var groupsWithOverloadedLeader: [GroupID] = []

    var declared: [Lag] { lags.elements.filter { $0.declaredAt != nil } }

    func isLagging(_ replica: ReplicaID) -> Bool { lags[replica]?.declaredAt != nil }

    func isUpToDate(_ replica: ReplicaID) -> Bool {
        lags[replica].map { $0.declaredAt == nil && $0.isClose } ?? true
    }

    /// Returns whether the follower is not up to date, and either falls further behind or has received nothing for
    /// `Lag.delayMax`. Returns false while it receives a snapshot.
    func isLosingGround(_ replica: ReplicaID, now: Instant) -> Bool {
        guard let lag = lags[replica], !lag.isClose, lag.snapshotBytes == nil else { return false }
        return lag.trend.isGrowing || now - max(lag.movedAt, lag.since) > Lag.delayMax
    }

    /// Returns whether some follower is falling further behind and may soon be replaced. A follower that has made no
    /// progress for twice `patience` no longer counts, because repair evidently cannot help it.
    func expectsRepair(patience: Nanoseconds, now: Instant) -> Bool {
        lags.elements.contains {
            now - $0.since < patience * 2 && isLosingGround($0.replica, now: now)
        }
    }

    /// Records the progress of the followers in a leader's report. Returns the nodes of the followers that were
    /// declared lagging and have now recovered.
    ///
    /// `isFirst` marks the leader's first report to this controller, when the age of its entries is unknown.
    /// `entriesMax` is the tolerated lag in entries. `isCopying` says whether the group is copying a shard.
    mutating func observe(
        _ report: ReplicaReport, of group: GroupStatus, isFirst: Bool, entriesMax: UInt64,
        now: Instant, isCopying: () -> Bool
    ) -> [NodeID] {
        var recovered: [NodeID] = []
        for member in report.members {
            guard member.role == .voter, member.replica != report.replica,
                member.match < report.lastIndex,
                let index = group.placementIndex(replica: member.replica)
            else {
                // A member that is no longer a voter is being replaced, and does not count as recovered.
                if let lag = lags.remove(member.replica), lag.declaredAt != nil,
                    member.role == .voter
                {
                    recovered.append(lag.node)
                }
                continue
            }
            let entries = report.lastIndex.rawValue - member.match.rawValue
            guard var lag = lags[member.replica], lag.term == report.term else {
                // A new leader restarts the measurement, but a declaration stays.
                let before = lags[member.replica]
                let caughtUpTo = before.map(\.caughtUpTo) ?? (isFirst ? nil : now)
                let lag = Lag(
                    group: report.group, replica: member.replica,
                    node: group.record.placements[index].node,
                    entries: entries, declaredAt: before?.declaredAt,
                    reason: before?.reason ?? "", term: report.term, match: member.match,
                    movedAt: now, lowest: entries, snapshotBytes: member.snapshotBytes,
                    snapshots: member.snapshotBytes == nil ? 0 : 1, since: now,
                    caughtUpTo: caughtUpTo, goal: report.lastIndex, goalAt: now,
                    isClose: Lag.isClose(caughtUpTo, now: now), isTolerated: entries <= entriesMax)
                lags.set(lag, for: member.replica)
                continue
            }
            lag.observe(member, entries, bound: entriesMax, now: now)
            if lag.isClose || lag.trend.isShrinking { lag.losesWithoutImport = false }
            if lag.isMoving, !lag.isClose || !lag.isTolerated {
                if !isCopying() {
                    lag.losesWithoutImport = !lag.isClose && lag.trend.isGrowing
                } else if !lag.isTolerated,
                    !lag.losesWithoutImport || !othersKeepUp(with: report, except: member.replica)
                {
                    // The follower pulls an imported shard no faster than its leader does, so it can catch up only
                    // after the import.
                    lag.restart(now: now)
                }
            }
            if lag.declaredAt != nil, lag.isMoving, entries <= entriesMax / 2,
                lag.isWithin(Nanoseconds(Lag.delayMax.count / 2), now: now)
            {
                recovered.append(lag.node)
                lag.declaredAt = nil
                lag.reason = ""
            }
            lags.set(lag, for: member.replica)
        }
        return recovered
    }

    private func othersKeepUp(with leader: ReplicaReport, except replica: ReplicaID) -> Bool {
        leader.members.allSatisfy {
            $0.role != .voter || $0.replica == replica || isUpToDate($0.replica)
        }
    }

    /// Declares followers lagging that have been behind for too long.
    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        guard !lags.isEmpty else {
            groupsWithOverloadedLeader = []
            return []
        }
        let patience = cluster.runtime.time(.lagAfter)
        // For look-up only.
        var behind: [GroupID: Int] = [:]
        var due: [ReplicaID] = []
        for group in cluster.groups.elements {
            for (index, placement) in group.record.placements.enumerated() {
                guard let lag = lags[placement.replica] else { continue }
                guard isJudged(group, index, in: cluster) else {
                    // The node has another problem, or the group has no leader.
                    lags.update(placement.replica) { lag in
                        lag.restart(now: cluster.now)
                        lag.trend = LagTrend()
                    }
                    continue
                }
                // Others may have fallen behind a little later.
                if lag.declaredAt != nil || (cluster.now - lag.since) * 2 >= patience {
                    behind[group.record.id, default: 0] += 1
                }
                // After a burst, a follower may take long to get below the lag at which the timer started.
                let isGaining = lag.trend.isShrinking && cluster.now - lag.movedAt <= Lag.closeMax
                if lag.declaredAt == nil, !isGaining,
                    cluster.now - lag.since >= patience + Lag.grace(lag.snapshotBytes)
                {
                    due.append(placement.replica)
                }
            }
        }
        groupsWithOverloadedLeader = cluster.groups.elements.compactMap { group in
            let followers = group.record.placements.count - 1
            return (behind[group.record.id] ?? 0) * 2 > followers ? group.record.id : nil
        }
        for lag in lags.elements
        where cluster.groups[lag.group]?.placementIndex(replica: lag.replica) == nil {
            lags.remove(lag.replica)
        }
        var proposals: [Proposal] = []
        for replica in due {
            guard let lag = lags[replica], let leader = cluster.groups[lag.group]?.leader.node
            else {
                continue
            }
            guard !groupsWithOverloadedLeader.contains(lag.group) else {
                proposals.append(
                    Proposal(
                        action: .refusal(.group(lag.group)), origin: .repair,
                        reason:
                            "most followers of group \(lag.group) are behind its leader on "
                            + "\(cluster.name(leader)), which points to an overloaded leader"))
                continue
            }
            let reason = lag.description(now: cluster.now, patience: patience)
            lags.update(replica) { lag in
                lag.declaredAt = cluster.now
                lag.reason = reason
            }
            proposals.append(
                Proposal(
                    action: .note(nodes: [lag.node, leader], group: lag.group),
                    reason:
                        "the replica of group \(lag.group) on \(cluster.name(lag.node)) lags: it is \(reason); "
                        + "\(cluster.name(leader)) leads"))
        }
        return proposals
    }

    /// Whether the follower at `index` is to blame for its lag: its node and disk are healthy, and its leader serves.
    private func isJudged(_ group: GroupStatus, _ index: Int, in cluster: any ClusterView) -> Bool {
        let placement = group.record.placements[index]
        guard group.hasLeader, group.isServing, group.leader.node != placement.node,
            let node = cluster.nodes[placement.node], node.isSound(disk: placement.disk),
            !node.isInMaintenance,
            cluster.nodes[group.leader.node]?.isLive == true
        else { return false }
        return group.reports[index].map { $0.state != .failed } ?? false
    }
}

extension Lag {
    /// Updates the lag from the same leader's next report, in which the follower is `entries` behind. `bound` is the
    /// tolerated lag in entries. If the follower has made progress, `since` is reset.
    fileprivate mutating func observe(
        _ member: MemberReport, _ entries: UInt64, bound: UInt64, now: Instant
    ) {
        isMoving = member.match > match
        let wasStalled = movedAt < since
        if isMoving { movedAt = now }
        match = member.match
        self.entries = entries
        if match >= goal {
            caughtUpTo = goalAt
            (goal, goalAt) = (LogIndex(match.rawValue + entries), now)
        }
        isClose = Self.isClose(caughtUpTo, now: now)
        let before = snapshotBytes ?? interruptedBytes
        snapshotBytes = member.snapshotBytes
        interruptedBytes = isMoving ? nil : before
        if let bytes = snapshotBytes {
            // A resumed snapshot loses only its last slices, so a large drop in bytes means a new snapshot.
            let isNew = before.map { bytes < $0 / 2 } ?? true
            if isNew { snapshots += 1 }
            if isNew || bytes > before ?? 0, snapshots <= Self.snapshotsMax { restart(now: now) }
        }
        guard isMoving else { return }
        trend.add(entries, now: now)
        let wasTolerated = isTolerated
        isTolerated = entries <= bound && isWithin(Self.delayMax, now: now)
        if isTolerated {
            restart(now: now)
            snapshots = 0
        } else if entries + max(1, lowest / 500) <= lowest {
            restart(now: now)
        } else if wasTolerated || wasStalled {
            // After an interruption, measure progress from the current lag, not from the earlier one.
            lowest = entries
        }
    }

    /// Restarts the measurement of progress, from `now` and the current lag.
    fileprivate mutating func restart(now: Instant) {
        since = now
        lowest = entries
    }

    /// Whether the follower is known to have everything that its leader had `delay` ago.
    fileprivate func isWithin(_ delay: Nanoseconds, now: Instant) -> Bool {
        caughtUpTo.map { now - $0 <= delay } ?? false
    }

    fileprivate static func isClose(_ caughtUpTo: Instant?, now: Instant) -> Bool {
        caughtUpTo.map { now - $0 <= closeMax } ?? false
    }

    fileprivate func description(now: Instant, patience: Nanoseconds) -> String {
        let count = "\(groupedDigits(entries)) entries behind its leader"
        let seconds = (now - since).count / 1_000_000_000
        if now - movedAt >= patience { return count + " and received nothing for \(seconds) s" }
        if snapshots > Self.snapshotsMax {
            return count + " after \(snapshots) snapshots, none of which helped"
        }
        if trend.isGrowing { return count + " and has been losing ground for \(seconds) s" }
        return count + " and has not reduced its lag for \(seconds) s"
    }
}
