import KVBase
import ShardCore

/// Replaces one replica of a group by a new one, or adds a replica to a group that lacks one
/// (docs/internals/operations.md). The old replica is deleted later, by `RetiredReplicaSweep`.
///
/// The group's log decides the result. As soon as the leader's membership shows the new replica in place of
/// the old one, the operation ends as done, even if it was cancelled meanwhile. A cancellation may
/// therefore race with the swap.
///
/// This type drives Raft groups, and `OwnerReplacement` the later steps in groups of quorum tables.
/// `ReplacementAdmission` starts the operation, and `ReplacementChanges` builds what ends or redirects it.
struct ReplicaReplacement: OperationMachine {
    enum Step: Sendable {
        /// The chosen node creates an empty replica, once the concurrency limits allow it.
        case createReplica
        /// The group accepts the new replica as a learner.
        case addLearner
        /// The learner receives a snapshot, and then the log, and is compared with the voters.
        case catchUp
        /// The group exchanges the two replicas by joint consensus.
        case swapVoters
        /// The group removes the learner, after a cancellation or because the learner's node failed.
        case removeLearner

        /// Whether the step can be paused or abandoned. The exchange of voters and the removal of the learner cannot,
        /// because an exchange cannot be undone, and repairs wait for both.
        var isInterruptible: Bool { self != .swapVoters && self != .removeLearner }

        var mayBeCopying: Bool { self == .addLearner || self == .catchUp }
    }

    /// A learner may become a voter when it is at most this many log entries behind its leader.
    private static let caughtUpEntries: UInt64 = 256

    let step: Step
    private var watch = NewReplicaWatch()
    private(set) var backupWait = BackupWait()
    private(set) var comparison = CopyComparison()
    /// When the new replica is next told which members to copy from.
    private var sendSourcesAt = Instant.origin

    /// Creates the machine that starts or resumes a stored step. Returns nil if that step is not part of a replacement.
    init?(at stored: OperationRecord.Step) {
        switch stored {
        case .proposed, .creating: step = .createReplica
        case .adding: step = .addLearner
        case .catchingUp: step = .catchUp
        case .swapping: step = .swapVoters
        case .retracting: step = .removeLearner
        default: return nil
        }
    }

    func successor(at stored: OperationRecord.Step) -> (any OperationMachine)? {
        var next = ReplicaReplacement(at: stored)
        next?.sendSourcesAt = sendSourcesAt
        return next
    }

    // MARK: Progress

    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some ReplacementCluster, now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        guard let group = cluster.groups[record.group] else { return [] }
        guard group.record.isRaftGroup else {
            return advance(operation, owners: group, cluster, now)
        }
        let changes = ReplacementChanges(record)
        let leader = cluster.leaderView(of: record)
        if let leader, Self.isSwapped(record, leader.report.members) {
            return changes.complete(group, in: cluster)
        }
        if step.isInterruptible, operation.isPaused {
            return hold(operation, on: leader.map { [$0.node] } ?? [], cluster)
        }
        // An old replica that returns during a dispute first breaks the tie.
        let isDisputed =
            comparison.isRunning
            && cluster.verdicts.disputes.elements.contains { $0.group == record.group }
        if step.isInterruptible, leader != nil, record.isRepair, !isDisputed,
            let reason = cluster.reasonToAbandon(of: record, in: group)
        {
            return changes.abandon(reason, in: cluster)
        }
        if step != .removeLearner, let reason = cluster.failure(ofNewReplica: record.new) {
            return awaitReturn(operation, orRetarget: reason, cluster, now)
        }
        let sources = sendSources(record, group, cluster, now)
        switch step {
        case .createReplica: return Self.createReplica(operation, group, cluster, now)
        case .addLearner: return sources + Self.addLearner(operation, group, leader)
        case .catchUp: return sources + catchUp(operation, group, leader, cluster, now)
        case .swapVoters:
            guard let leader, operation.isDue else { return [] }
            let voters = record.voters(afterChanging: group)
            return [.sendToNode(.replaceVoters(record.group, voters), leader.node)]
        case .removeLearner:
            if operation.isConfirmed { return changes.afterRemoval(in: cluster, now: now) }
            guard let leader, operation.isDue else { return [] }
            return [.sendToNode(.removeLearner(record.group, record.new.replica), leader.node)]
        }
    }

    /// Advances the operation in a group of quorum tables, which has no leader.
    private mutating func advance(
        _ operation: OperationSnapshot, owners group: GroupStatus,
        _ cluster: some ReplacementCluster, _ now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        if step.isInterruptible {
            if operation.isPaused {
                // Any member may be the one that drives the copy of a shard.
                let live = group.stored.members.map(\.node).filter(cluster.isLive(node:))
                return hold(operation, on: live, cluster)
            }
            if record.isRepair, let reason = cluster.reasonToAbandon(of: record, in: group) {
                return ReplacementChanges(record).abandon(reason, in: cluster)
            }
            if let reason = cluster.failure(ofNewReplica: record.new) {
                return ReplacementChanges(record).retarget(reason, in: cluster, now: now)
            }
        }
        return step == .createReplica
            ? Self.createReplica(operation, group, cluster, now)
            : OwnerReplacement(operation, group, in: cluster).advance(step, in: cluster, now: now)
    }

    private static func isSwapped(_ record: OperationRecord, _ members: [MemberReport]) -> Bool {
        members.contains { $0.replica == record.new.replica && $0.role == .voter }
            && !members.contains { $0.role == .outgoing || $0.replica == record.old.replica }
    }

    // MARK: Creating the replica

    private static func createReplica(
        _ operation: OperationSnapshot, _ group: GroupStatus, _ cluster: some ReplacementCluster,
        _ now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        if cluster.isCreated(by: record, isConfirmed: operation.isConfirmed) {
            return [.proceed(record, to: .adding)]
        }
        let (node, elapsed) = (cluster.name(record.new.node), now - operation.progressedAt)
        guard elapsed <= cluster.settings.stallTimeout else {
            let isRefused = !operation.isAwaitingOutcome && !operation.note.isEmpty
            let reason =
                "\(node) did not create its replica in \(elapsed.count / 1_000_000_000) s"
                + (isRefused ? ": \(operation.note)" : "")
            return ReplacementChanges(record).retarget(reason, in: cluster, now: now)
        }
        guard operation.isDue else { return [] }
        if let obstacle = obstacleToCreation(record, cluster, now) {
            return [.measure(.idle), .note(obstacle)]
        }
        var shown = group.stored.shown
        if !shown.isRaftGroup { shown.placements.append(record.new) }
        let create = OperationAction.sendToNode(
            shown.isRaftGroup
                ? .createLearner(shown, record.new) : .createReplica(shown, record.new.replica),
            record.new.node)
        if operation.isAwaitingOutcome { return [.note("\(node) does not respond"), create] }
        // After a refusal, the note keeps its reason.
        return operation.mayHaveSent ? [create] : [.note(""), create]
    }

    /// Returns why the new replica cannot be created yet, or nil if it can. `DiskCopies` limits the copies to each
    /// disk, and the whole cluster runs at most `replacements.max`. Older operations go first.
    private static func obstacleToCreation(
        _ record: OperationRecord, _ cluster: some ReplacementCluster, _ now: Instant
    ) -> String? {
        if let handover = cluster.undecidedHandover(
            in: record.group, forRepair: record.isRepair, now: now)
        {
            return "waits for operation \(handover), which is handing over a shard"
        }
        let older = cluster.operations.open.filter {
            $0.record.kind.bringsReplica && $0.record.id < record.id
                && !$0.isProposed && !cluster.isHeldUp($0)
        }.map(\.record)
        let ahead = older.filter { $0.new.sharesDisk(with: record.new) }
        if let other = ahead.first,
            !DiskCopies(ahead, bytes: cluster.bytesToCopy(of:))
                .admits(cluster.bytesToCopy(of: record.group), to: record.new)
        {
            return "waits for operation \(other.id), which is copying a replica to the same disk"
        }
        let hasSlot =
            record.isRepair
            ? Repair.slotsUsed(by: older) < cluster.runtime[.replacementsMax]
            : older.count < cluster.runtime.plannedCopiesMax
        return hasSlot
            ? nil : "queued: \(plural(older.count, "new replica")) in progress"
    }

    // MARK: Copying

    private static func addLearner(
        _ operation: OperationSnapshot, _ group: GroupStatus, _ leader: LeaderView?
    ) -> [OperationAction] {
        let record = operation.record
        guard let leader else { return [] }
        if leader.report.members.contains(where: { $0.replica == record.new.replica }) {
            return [.proceed(record, to: .catchingUp)]
        }
        guard operation.isDue else { return [] }
        // A node holds at most one member of a group, so a replica that is rebuilt in place leaves first.
        if record.old.node == record.new.node,
            leader.report.members.contains(where: { $0.replica == record.old.replica })
        {
            let others = group.record.placements.filter { $0.replica != record.old.replica }
            return [.sendToNode(.replaceVoters(record.group, others), leader.node)]
        }
        return [.sendToNode(.addLearner(record.group, record.new), leader.node)]
    }

    /// Tells the new replica which healthy members to copy from. The old replica is left out, because it may have wrong
    /// records, and so are replicas that were outvoted.
    private mutating func sendSources(
        _ record: OperationRecord, _ group: GroupStatus, _ cluster: some ReplacementCluster,
        _ now: Instant
    ) -> [OperationAction] {
        guard step.mayBeCopying, now >= sendSourcesAt, cluster.isLive(node: record.new.node)
        else { return [] }
        let healthy = group.record.placements.filter { placement in
            guard placement.replica != record.old.replica, let node = cluster.nodes[placement.node]
            else { return false }
            return node.isLive && !node.isDegraded && !cluster.isLagging(placement.replica)
                && !cluster.verdicts.isOutvoted(placement.replica)
        }
        sendSourcesAt = now + cluster.settings.commandTimeout
        let command = NodeCommand.Action.snapshotSources(
            record.group, record.new.replica, sources: healthy.map(\.node))
        return [.command(command, to: record.new.node, .hold)]
    }

    /// Waits until the learner has nearly caught up with the leader and agrees with the voters, and then proceeds to
    /// the swap of voters. Tries another node if the copy stalls or differs.
    private mutating func catchUp(
        _ operation: OperationSnapshot, _ group: GroupStatus, _ leader: LeaderView?,
        _ cluster: some ReplacementCluster, _ now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        // Time without a leader does not count against the new replica.
        guard let leader,
            let learner = leader.report.members.first(where: { $0.replica == record.new.replica })
        else { return [.measure(.idle)] }
        let report = leader.report
        backupWait.observe(learner)
        let isLive = cluster.isLive(node: record.new.node)
        let ownReport = cluster.groups.joiningReplicas[record.new.replica]
        let shortage = ownReport?.shortage.map {
            $0.description(of: record.group, on: cluster.name(record.new.node))
        }
        var actions: [OperationAction] = isLive ? [] : [.measure(.copyInterrupted)]
        if let shortage { actions.append(.note(shortage)) }
        let reached = learner.snapshotBytes ?? learner.match.rawValue
        let silence = now - operation.progressedAt
        if reached != operation.reportedBytes {
            actions.append(.measure(.reached(reached)))
            actions += Self.measureCopy(operation, to: learner, from: report, cluster)
        } else if silence > cluster.settings.stallTimeout + Lag.grace(learner.snapshotBytes),
            report.lastIndex > learner.match
        {
            let reason =
                shortage
                ?? "\(cluster.name(record.new.node)) received nothing for \(silence.count / 1_000_000_000) s"
            return actions + ReplacementChanges(record).retarget(reason, in: cluster, now: now)
        }
        let last = report.lastIndex.rawValue
        let lag = last - min(last, learner.match.rawValue)
        let keepsUp = watch.keepsUp(match: learner.match, leaderLast: report.lastIndex, now: now)
        guard learner.match != .none, ownReport?.state == .active, isLive else { return actions }
        let isCaughtUp = lag <= Self.caughtUpEntries && keepsUp
        if cluster.formatVersion >= .replicaComparisons, isCaughtUp || comparison.isRunning {
            actions += comparison.advance(record, group, leader: leader, in: cluster, now: now)
            switch comparison.outcome {
            // A learner that has every entry is not stalled, however long the digests take.
            case .running: return actions + (lag == 0 ? [.measure(.idle)] : [])
            case .differs(let reason):
                return actions + ReplacementChanges(record).retarget(reason, in: cluster, now: now)
            case .agrees: break
            }
        }
        guard isCaughtUp else { return actions }
        // The swap must not leave the group without a live majority.
        let voters = record.voters(afterChanging: group)
        let live = voters.count { cluster.isLive(node: $0.node) }
        guard live > voters.count / 2 else {
            return actions + [
                .note(
                    "only \(live) of the \(voters.count) voters in the new configuration are live")
            ]
        }
        switch backupWait.review(record, in: cluster, now: now) {
        case .proceed: break
        case .wait(let reason): return actions + [.measure(.idle), .note(reason)]
        case .giveUp(let warning):
            actions.append(
                .log(
                    "operation \(record.id) continues: \(warning)", .plain(.operationProgress),
                    nodes: [record.old.node], group: record.group))
        }
        return actions + [.proceed(record, to: .swapping)]
    }

    private static func measureCopy(
        _ operation: OperationSnapshot, to learner: MemberReport, from leader: ReplicaReport,
        _ cluster: some ReplacementCluster
    ) -> [OperationAction] {
        // Without a snapshot, log entries stand in for bytes, because most of a log is records.
        let last = max(1, leader.lastIndex.rawValue)
        let bytes =
            learner.snapshotBytes
            ?? cluster.bytes(of: operation.record.group)
            .share(min(last, learner.match.rawValue), of: last)
        let most = max(bytes, operation.copied.bytes)
        let sent = learner.snapshotBytes ?? most
        // A copy that resumes repeats its last slices.
        let hasRestarted = sent < most / 2
        let note =
            hasRestarted
            ? "the copy restarted and has reached \(UInt64(100).share(sent, of: most)) % "
                + "of its earlier progress" : ""
        return [.measure(.copyReached(bytes: bytes)), .note(note)]
    }

    // MARK: Interruptions

    /// Keeps the copy of a paused operation stopped on `drivers`, the nodes that may run it, and suspends its timeouts.
    private mutating func hold(
        _ operation: OperationSnapshot, on drivers: [NodeID], _ cluster: some ClusterState
    ) -> [OperationAction] {
        let record = operation.record
        // The digests in progress are cancelled, but not the copy of a move that has begun meanwhile.
        let stops = comparison.shardsInFlight.filter { cluster.operations.working(on: $0) == nil }
        let actions = stops.map { OperationAction.holdAllReplicas($0, in: record.group) }
        (watch, backupWait, comparison) = (NewReplicaWatch(), BackupWait(), CopyComparison())
        guard step != .createReplica, !drivers.isEmpty, operation.isHoldDue
        else { return actions + [.measure(.idle)] }
        return actions + [
            .measure(.idle), .holdSnapshot(record.new.replica, in: record.group, on: drivers),
        ]
    }

    /// Handles a failure of the new replica. If its node is only down, this waits for a while, because the copy can
    /// resume. Otherwise, or after that wait, another node is chosen.
    private mutating func awaitReturn(
        _ operation: OperationSnapshot, orRetarget reason: String,
        _ cluster: some ReplacementCluster, _ now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        let changes = ReplacementChanges(record)
        guard step.mayBeCopying,
            let node = cluster.nodes[record.new.node], node.health == .down, !node.wasWiped
        else { return changes.retarget(reason, in: cluster, now: now) }
        // The search for an alternative looks at every node, so it is not repeated with each tick.
        guard operation.isDue else { return [.measure(.idle)] }
        let alternative = try? cluster.chooseNode(
            for: record, only: .none, avoiding: record.avoided + [record.new.node],
            allowsDegraded: false, now: now
        ).get()
        let copyTime = copyTime(operation, silence: now - node.lastHeard, cluster.wallClock(now))
        guard
            let remaining = watch.patience(
                copiedBytes: operation.copied.bytes, copyTime: copyTime,
                hasAlternative: alternative != nil, now: now)
        else { return [.measure(.idle)] + changes.retarget(reason, in: cluster, now: now) }
        let note =
            "\(node.record.name) is down; the copy resumes if it returns within "
            + "\(remaining.count / 1_000_000_000) s"
        return [.measure(.idle), .wait(until: now + cluster.settings.commandTimeout), .note(note)]
    }

    /// Returns how long the copy ran before the new replica's node fell silent. The time under earlier controllers is
    /// estimated from the record's `changedAt`.
    private func copyTime(_ operation: OperationSnapshot, silence: Nanoseconds, _ wallClock: UInt64)
        -> Nanoseconds
    {
        guard step == .catchUp else { return .zero }
        let start = operation.record.changedAt + silence.count / 1_000_000
        let stored = min(
            wallClock - min(wallClock, start), NewReplicaWatch.patienceMax.count / 1_000_000)
        // The stored time includes pauses. No repair is limited to less than 8 MiB/s.
        let plausible = operation.copied.bytes / ((8 << 20) / 1_000)
        return max(operation.copied.runningTime, .milliseconds(min(stored, plausible)))
    }

    func commandRefused(
        _ error: DatabaseError, _ record: OperationRecord, in cluster: some ReplacementCluster,
        now: Instant
    ) -> [OperationAction] {
        guard step == .createReplica, error.code != .unavailable else { return [] }
        let reason = "\(cluster.name(record.new.node)) refused: \(error.message)"
        return ReplacementChanges(record).retarget(reason, in: cluster, now: now)
    }

    mutating func commandEnded(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject,
        _ operation: OperationSnapshot, in cluster: some ReplacementCluster, now: Instant
    ) -> [OperationAction] {
        if case .shard(let shard) = subject {
            comparison.requestEnded(outcome.error, about: shard, in: cluster, now: now)
        }
        return []
    }

    // MARK: Cancellation

    func obstacleToCancel(_ operation: OperationSnapshot, in cluster: some ClusterState)
        -> DatabaseError?
    {
        let record = operation.record
        guard step == .swapVoters, cluster.groups[record.group]?.record.isRaftGroup == false else {
            return nil
        }
        return DatabaseError(
            .refused,
            "the new replica on \(cluster.name(record.new.node)) already serves reads: operation "
                + "\(record.id) can no longer be cancelled")
    }

    func cancel(_ operation: OperationSnapshot, in cluster: some ClusterState, now: Instant)
        -> [OperationAction]
    {
        ReplacementChanges(operation.record).cancel(in: cluster)
    }
}
