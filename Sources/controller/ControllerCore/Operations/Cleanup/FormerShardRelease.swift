import KVBase
import ShardCore

protocol FormerShardCluster: ClusterState {
    var pendingDeletions: PendingDeletions { get }
    /// Returns whether `time` has passed since `at`, which is in milliseconds since 1970.
    func isPast(_ at: UInt64, by time: Nanoseconds, now: Instant) -> Bool
}

/// Deletes the copy that a moved shard has left in its source group. Only the record is durable, so a new
/// controller starts over.
///
/// The copy stays for `release.after`. It is deleted only once the groups that now have its keys have shown
/// that they own them: a `verify`, which is refused in any epoch but the stored one, goes through the log of
/// each, and all live replicas report the same digest. A handover leaves only a fenced shard without
/// records of its own, and that is released at once.
public struct FormerShardRelease: Sendable {
    enum Action {
        /// Sends the command to the group's leader. The caller reports the command's ID to `didSend`.
        case send(ShardCommand, to: GroupID, leader: NodeID)
        /// Logs the text, which says that the former copy is kept because the replicas of `shard`, its successor, differ.
        case logMismatch(String, shard: ShardID)
        /// Logs the text and deletes the record, because the copy is gone.
        case forget(String)
    }

    /// While a member of the new group still needs the former copy, it stays for up to this many times `release.after`,
    /// or longer if that member's node is in maintenance.
    private static let absenceFactor: UInt64 = 10

    public let record: FormerShard
    /// Why the copy still exists although `release.after` has passed. It is empty until then.
    public private(set) var note = ""
    /// Whether the replicas of a shard that now has the copy's keys were found to differ from each other.
    public private(set) var isDisputed = false
    /// The group that the shard moved to, and an index in that group's log at or after the end of the move. It is nil
    /// until known.
    private var moveEnd: (group: GroupID, index: LogIndex)?
    /// The shards that had the copy's keys when the verification began. They are verified in order.
    private var owners: [Shard] = []
    private var verifiedCount = 0
    /// What the verifications found, for the event log.
    private var findings: [String] = []
    /// Whether the latest command sent deletes the former copy, rather than verifies a shard.
    private var isReleasing = false
    /// The ID of the newest command, or 0 if none is in flight.
    private var command: UInt64 = 0
    private var sendAgainAt = Instant.origin
    /// Whether the `verify` command for the current shard has succeeded, so that its replicas will report digests.
    private var isConfirmed = false
    /// Only digests that were computed above this log index count.
    private var verifiedAbove: LogIndex?
    private var digestRequests: UInt64 = 0
    private var requestAgainAt = Instant.origin

    init(record: FormerShard) { self.record = record }

    /// The shard whose replicas are being asked for digests, or nil if no verification is in progress.
    var shardInVerification: ShardID? {
        guard !isReleasing, isConfirmed || command != 0, verifiedCount < owners.count else {
            return nil
        }
        return owners[verifiedCount].id
    }

    // MARK: Progress

    /// Returns the next action towards deleting the copy, or nil if it must wait. `budget` is the number of expired
    /// copies that may still be worked on in this sweep. A copy that blocks a move (`isInTheWay`) ignores the budget
    /// and `release.after`, but is still verified.
    mutating func sweep(
        isInTheWay: Bool, budget: inout UInt64, in cluster: some FormerShardCluster, now: Instant
    ) -> Action? {
        guard record.departure != .handedOver else { return advance(in: cluster, now: now) }
        if moveEnd == nil { moveEnd = findMoveEnd(in: cluster) }
        if !isInTheWay {
            guard cluster.isPast(record.since, by: cluster.runtime.time(.releaseAfter), now: now),
                budget > 0, !isNeededByMember(in: cluster, now: now)
            else {
                // A suspended verification must not block others of the same shard.
                if shardInVerification != nil { restart() }
                return nil
            }
            budget -= 1
        }
        return advance(in: cluster, now: now)
    }

    private mutating func advance(in cluster: some FormerShardCluster, now: Instant) -> Action? {
        guard cluster.groups[record.group] != nil else {
            return forget("was deleted with its group")
        }
        if record.departure == .handedOver {
            if let recovery = cluster.operations.recovery(endangering: record, in: cluster.shards) {
                return wait("waits for the quorum recovery in operation \(recovery)")
            }
        } else if cluster.tables[record.table]?.state == .active {
            // The records of a dropped table are not needed, and could not be verified.
            findOwners(in: cluster.shards)
            while verifiedCount < owners.count {
                let before = verifiedCount
                let action = verify(owners[before], in: cluster, now: now)
                guard verifiedCount > before else { return action }
            }
        }
        guard let leader = cluster.serving(record.group) else {
            return wait("group \(record.group) has no serving leader")
        }
        guard now >= sendAgainAt else { return nil }
        isReleasing = true
        return .send(record.release, to: record.group, leader: leader)
    }

    private mutating func wait(_ reason: String) -> Action? {
        note = reason
        return nil
    }

    private func forget(_ fate: String) -> Action {
        .forget(
            record.departure == .handedOver
                ? "group \(record.group) has released shard \(record.shard) after its handover"
                : "the former copy of shard \(record.shard) in group \(record.group) \(fate)")
    }

    // MARK: Members that missed the move

    private func findMoveEnd(in cluster: some ClusterState) -> (GroupID, LogIndex)? {
        guard let target = cluster.operations[record.operation]?.record.work?.target,
            let leader = cluster.serving(target), let group = cluster.groups[target],
            let index = group.placementIndex(node: leader),
            let commit = group.reports[index]?.commit
        else { return nil }
        return (target, commit)
    }

    /// Whether a member of the new group has missed the move. The log does not carry the moved records, so that member
    /// pulls them from the former copy, and would otherwise need a snapshot of its whole group.
    private mutating func isNeededByMember(in cluster: some FormerShardCluster, now: Instant)
        -> Bool
    {
        guard let moveEnd, let group = cluster.groups[moveEnd.group],
            cluster.tables.isActive(record.table), !isDisputed, cluster.runtime[.releaseAfter] > 0
        else { return false }
        let isOverdue = cluster.isPast(
            record.since, by: cluster.runtime.time(.releaseAfter) * Self.absenceFactor, now: now)
        for (placement, report) in zip(group.record.placements, group.reports) {
            guard report?.lastIndex ?? .none < moveEnd.index,
                let node = cluster.nodes[placement.node],
                !node.wasWiped, !isOverdue || node.isInMaintenance
            else { continue }
            note = "\(node.record.name) missed the move, and needs it to catch up"
            return true
        }
        return false
    }

    // MARK: Verification

    /// Lists the shards that now hold the copy's keys, and restarts the verification if one of them has changed.
    private mutating func findOwners(in shards: Shards) {
        guard owners.isEmpty || owners.contains(where: { shards[$0.id] != $0 }) else { return }
        restart()
        owners = shards.elements.filter {
            $0.table == record.table && $0.range.overlaps(record.range)
        }
    }

    /// Advances the verification of one shard, and increments `verifiedCount` once its replicas agree.
    private mutating func verify(_ shard: Shard, in cluster: some FormerShardCluster, now: Instant)
        -> Action?
    {
        if let running = cluster.operations.working(on: shard.id), running.hasBegun {
            return wait("operation \(running.record.id) is in progress on shard \(shard.id)")
        }
        guard isConfirmed else { return requestDigests(of: shard, in: cluster, now: now) }
        switch cluster.compare(shard, in: shard.group, above: verifiedAbove ?? .none) {
        case .agree(let replicas, let digest):
            forgetRequest()
            (verifiedCount, isDisputed, note) = (verifiedCount + 1, false, "")
            findings.append(
                "\(replicas) replicas of group \(shard.group) agree on "
                    + "\(plural(Int(clamping: digest.records), "record")) of shard \(shard.id)")
            return nil
        case .differ(let mismatch):
            let isFirstMismatch = !isDisputed
            forgetRequest()
            (isDisputed, note, sendAgainAt) = (true, mismatch, now + .seconds(60))
            let text =
                "group \(record.group) keeps its former copy of shard \(record.shard): \(mismatch)"
            return isFirstMismatch ? .logMismatch(text, shard: shard.id) : nil
        case .waits(let reason):
            let requests = digestRequests
            if requests == 0 || now >= requestAgainAt {
                if requests > 0 { forgetRequest() }
                digestRequests = requests + 1
                requestAgainAt = now + cluster.digestPatience(for: shard) * (1 << min(requests, 8))
            }
            return wait(reason)
        }
    }

    private mutating func requestDigests(
        of shard: Shard, in cluster: some FormerShardCluster, now: Instant
    ) -> Action? {
        guard let leader = cluster.serving(shard.group) else {
            return wait("group \(shard.group) has no serving leader")
        }
        guard now >= sendAgainAt else { return nil }
        // Digests at different log indexes are not comparable, so a shard has one verification at a time.
        if let other = cluster.pendingDeletions.former.elements.first(where: {
            $0.record.operation != record.operation && $0.shardInVerification == shard.id
        }) {
            return wait(
                "shard \(shard.id) is being verified for operation \(other.record.operation) first")
        }
        verifiedAbove = verifiedAbove ?? cluster.leaderApplied(of: shard.group)
        return .send(.verify(shard.id, shard.epoch), to: shard.group, leader: leader)
    }

    /// Starts the verification again from the first shard.
    mutating func restart() {
        (owners, verifiedCount, findings) = ([], 0, [])
        forgetRequest()
    }

    private mutating func forgetRequest() {
        (command, sendAgainAt, isConfirmed, isReleasing) = (0, .origin, false, false)
        (verifiedAbove, digestRequests) = (nil, 0)
    }

    // MARK: Commands

    /// Records the ID of a command that was sent, and when to repeat it. Returns the previous command's ID, or 0; that
    /// command's outcome no longer counts.
    mutating func didSend(_ id: UInt64, repeatAt time: Instant) -> UInt64 {
        defer { (command, sendAgainAt) = (id, time) }
        return command
    }

    mutating func observe(
        _ outcome: CommandOutcome, in cluster: some FormerShardCluster, now: Instant
    )
        -> Action?
    {
        guard command == outcome.id else { return nil }
        command = 0
        if let error = outcome.error {
            sendAgainAt = now + cluster.settings.commandRetryDelay * 4
            return wait(error.message)
        }
        if isReleasing {
            return forget(
                "is deleted" + (findings.isEmpty ? "" : ": " + findings.joined(separator: ", ")))
        }
        isConfirmed = true
        return advance(in: cluster, now: now)
    }
}
