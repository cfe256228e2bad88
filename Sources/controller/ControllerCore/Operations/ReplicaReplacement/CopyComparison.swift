import KVBase
import ShardCore

/// Compares a new replica with the voters of its group, shard by shard, before it gets a vote.
///
/// The controller does not know which voters the records came from. But if two voters agree with the copy, one of them
/// is not its source. Nothing is stored, so a new controller repeats the comparison.
struct CopyComparison: Sendable {
    enum Outcome: Equatable, Sendable {
        case running
        case agrees
        /// The new replica has wrong records, and must be copied again.
        case differs(String)
    }

    private struct Attempt: Sendable {
        enum Step: Sendable {
            /// The request is sent, or sent again, at this time.
            case due(Instant)
            /// The leader has accepted the request, which is repeated if digests are still missing at this time.
            case reading(until: Instant)
            /// The shard is compared again once other voters are available than these, or a verification has ended
            /// the dispute.
            case disputed(among: [ReplicaID])
        }

        let shard: Shard
        /// Only digests above this log index count.
        let above: LogIndex
        var step = Step.due(.origin)
        /// A new request cancels the digests in progress, so each timeout doubles the next wait.
        var timeouts: UInt64 = 0
        var refusals = 0
    }

    /// Small shards are compared several at a time, because each costs a round trip through the log. Large ones are
    /// not, because each holds a view of the engines while it waits.
    static let attemptsMax = 8
    private static let bytesInFlightMax: UInt64 = 256 << 20
    /// A group refuses a shard briefly during a split or merge, and for good if it does not have all its records.
    private static let refusalsMax = 5
    /// After this many requests that only the copy has answered in time, a voter counts as unavailable. It may itself
    /// wait for this replacement, as one does that needs a resync.
    private static let timeoutsMax: UInt64 = 3

    /// The shards that have not been started, or nil before the comparison begins.
    private var queue: ArraySlice<Shard>?
    private var attempts = SortedRecords<ShardID, Attempt>()
    /// The voters whose digests are no longer waited for.
    private var silent: Set<ReplicaID> = []
    /// The tables of the moving shards that were skipped, or all if the voters failed to confirm a shard.
    private var unconfirmed = UnconfirmedTables.none
    private(set) var outcome = Outcome.running

    var isRunning: Bool { queue != nil && outcome == .running }

    var isDisputed: Bool {
        attempts.elements.contains { if case .disputed = $0.step { true } else { false } }
    }

    var shardsInFlight: [ShardID] { attempts.elements.map(\.shard.id) }

    mutating func advance(
        _ record: OperationRecord, _ group: GroupStatus, leader: LeaderView,
        in cluster: some ReplacementCluster, now: Instant
    ) -> [OperationAction] {
        guard outcome == .running else { return [] }
        if queue == nil { queue = cluster.shards.elements.filter { $0.group == record.group }[...] }
        let voters = Self.availableVoters(record, group, leader, cluster)
        var actions: [OperationAction] = []
        for attempt in Array(attempts.elements) where outcome == .running {
            actions += review(attempt, voters, record, group, cluster, now)
        }
        guard outcome == .running else { return actions }
        admitShards(above: leader.report.applied, cluster)
        actions += sendRequests(to: leader.node, cluster, now)
        guard attempts.isEmpty else { return actions + [.note(note(record, cluster))] }
        outcome = .agrees
        if unconfirmed != .none {
            actions.append(.verdict(.unconfirmed(record.new.replica, unconfirmed), record.group))
        }
        return actions + [.note("")]
    }

    mutating func requestEnded(
        _ error: DatabaseError?, about id: ShardID, in cluster: some ClusterState, now: Instant
    ) {
        guard var attempt = attempts[id], case .due = attempt.step else { return }
        if let error {
            if error.code != .notLeader, error.code != .unavailable { attempt.refusals += 1 }
            attempt.step = .due(now + cluster.settings.commandRetryDelay * 4)
        } else {
            // A disk reads one shard at a time.
            let shards = attempts.elements.map { cluster.digestPatience(for: $0.shard) }
            let least = cluster.settings.digestPatience
            let patience = shards.reduce(least) { $0 + ($1 - least) }
            attempt.step = .reading(until: now + patience * (1 << min(attempt.timeouts, 8)))
        }
        attempts.set(attempt, for: id)
    }

    /// The voters whose digests are worth waiting for.
    private static func availableVoters(
        _ record: OperationRecord, _ group: GroupStatus, _ leader: LeaderView,
        _ cluster: some ReplacementCluster
    ) -> [ReplicaID] {
        zip(group.record.placements, group.reports).filter { placement, report in
            guard let node = cluster.nodes[placement.node], node.isLive else { return false }
            return placement.node == leader.node
                || report?.state == .active && !cluster.isLagging(placement.replica)
                    && !(placement == record.old && node.isDegraded)
        }.map(\.0.replica)
    }

    // MARK: Requests

    private mutating func admitShards(above applied: LogIndex, _ cluster: some ClusterState) {
        while attempts.count < Self.attemptsMax,
            attempts.elements.reduce(0, { $0 + (cluster.shards.size(of: $1.shard.id)?.bytes ?? 0) })
                < Self.bytesInFlightMax,
            let shard = queue?.popFirst()
        {
            guard attempts[shard.id] == nil, isComparable(shard, cluster) else { continue }
            // The leader's report may be older than the digests of an earlier request.
            let known = (cluster.shards.digests[shard.id] ?? []).map(\.index).max() ?? .none
            attempts.set(Attempt(shard: shard, above: max(applied, known)), for: shard.id)
        }
    }

    /// Returns whether the shard can be compared as it is. After a split or merge, it queues the shards that have its
    /// keys now. A move may take hours or be paused, so a moving shard is skipped.
    private mutating func isComparable(_ shard: Shard, _ cluster: some ClusterState) -> Bool {
        guard shard.state == .active, cluster.tables[shard.table]?.state == .active else {
            return false
        }
        guard cluster.shards[shard.id] == shard else {
            let successors = cluster.shards.elements.filter {
                $0.group == shard.group && $0.table == shard.table && $0.range.overlaps(shard.range)
            }
            queue?.append(contentsOf: successors)
            return false
        }
        guard let other = cluster.operations.working(on: shard.id), other.hasBegun,
            other.record.work?.moving == shard.id, other.latestStep != .splitting,
            other.latestStep != .merging
        else { return true }
        unconfirmed.insert(shard.table)
        return false
    }

    private mutating func sendRequests(
        to leader: NodeID, _ cluster: some ClusterState, _ now: Instant
    ) -> [OperationAction] {
        var actions: [OperationAction] = []
        for var attempt in Array(attempts.elements) {
            switch attempt.step {
            case .due(let time) where now >= time: break
            case .reading(let deadline) where now >= deadline: attempt.timeouts += 1
            default: continue
            }
            let shard = attempt.shard
            attempt.step = .due(now + cluster.settings.commandTimeout)
            attempts.set(attempt, for: shard.id)
            let verify = NodeCommand.Action.shard(shard.group, .verify(shard.id, shard.epoch))
            actions.append(.request(verify, to: leader, about: .shard(shard.id)))
        }
        return actions
    }

    private func note(_ record: OperationRecord, _ cluster: some ClusterState) -> String {
        if isDisputed {
            return "the replicas of group \(record.group) differ, and no majority agrees (RK042)"
        }
        let late = attempts.elements.first { $0.timeouts > 0 }
        return late.map { "not all replicas have sent a digest of shard \($0.shard.id)" } ?? ""
    }

    // MARK: Votes

    /// Ends the attempt if its shard has changed, or if its digests decide it.
    private mutating func review(
        _ attempt: Attempt, _ voters: [ReplicaID], _ record: OperationRecord, _ group: GroupStatus,
        _ cluster: some ReplacementCluster, _ now: Instant
    ) -> [OperationAction] {
        let id = attempt.shard.id
        let forget = OperationAction.forgetCommands(about: .shard(id))
        if attempt.refusals >= Self.refusalsMax { unconfirmed = .all }
        guard attempt.refusals < Self.refusalsMax, isComparable(attempt.shard, cluster) else {
            attempts.remove(id)
            return [forget]
        }
        let digests = cluster.shards.digests[id] ?? []
        if case .disputed(let among) = attempt.step {
            guard !voters.allSatisfy(among.contains) || cluster.verdicts.disputes[id] == nil else {
                return []
            }
            let newest = digests.map(\.index).max() ?? .none
            attempts.set(Attempt(shard: attempt.shard, above: newest), for: id)
            return []
        }
        guard let copy = digests.first(where: { $0.replica == record.new.replica }),
            copy.index > attempt.above
        else { return [] }
        let votes = digests.filter {
            $0.index == copy.index && group.placementIndex(replica: $0.replica) != nil
        }
        let tally = DigestTally(
            votes, on: attempt.shard, of: group.record.placements.count, cluster.verdicts)
        let missing = voters.filter { voter in !votes.contains { $0.replica == voter } }
        if case .reading(let deadline) = attempt.step, now >= deadline,
            attempt.timeouts + 1 >= Self.timeoutsMax
        {
            silent.formUnion(missing)
        }
        let isComplete = !votes.isEmpty && missing.allSatisfy(silent.contains)
        // A majority that agrees with the copy need not wait for a slow voter, unless that one may lose a dispute.
        let isSettled =
            tally.majority?.hasSameRecords(as: copy) == true && cluster.verdicts.disputes[id] == nil
        guard isComplete || isSettled else { return [] }
        let distrusted = cluster.verdicts.isDistrusted(by: record) ? record.old.replica : nil
        guard let right = tally.majority ?? tally.consensus(distrusting: distrusted) else {
            attempts.update(id) { $0.step = .disputed(among: voters) }
            let replicas = votes.map(\.replica).sorted()
            return [forget, .verdict(.disputed(id, among: replicas), record.group)]
        }
        attempts.remove(id)
        if tally.witnesses(of: right) < 2 { unconfirmed = .all }
        if !copy.hasSameRecords(as: right) {
            outcome = .differs(
                "the copy of shard \(id) on \(cluster.name(record.new.node)) differs from its group"
            )
        }
        let wrong = votes.filter { !$0.hasSameRecords(as: right) }.map(\.replica).sorted()
        // Agreement among too few voters ends no dispute.
        guard tally.majority != nil || !wrong.isEmpty else { return [forget] }
        return [forget, .verdict(.decided(id, outvoted: wrong), record.group)]
    }
}

extension OperationStatus {
    private var comparison: CopyComparison? { (machine as? ReplicaReplacement)?.comparison }

    /// Whether this is a replacement that is comparing its new replica, or waits for a dispute to end.
    public var isComparing: Bool { comparison?.isRunning == true }

    /// Whether this is a replacement that cannot end, because the voters of its group differ and form no majority.
    public var isDisputed: Bool { comparison?.isDisputed == true }
}
