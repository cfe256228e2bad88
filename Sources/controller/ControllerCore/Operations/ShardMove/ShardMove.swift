import KVBase
import ShardCore

/// Moves a shard from a source group to a target group (docs/internals/migration.md). It is the whole
/// of a `move` operation, and the middle part of a split or merge that changes a shard's group.
///
/// The stored shard says which group serves it: the source at epoch e until the activation, the target
/// at e+1 while it copies, and the target at e+2 once it is the sole owner. A cancellation before the
/// activation returns the shard to the source. A later one reverses the move: source and target exchange
/// their roles, and the same steps run again at higher epochs.
///
/// A *handover* copies nothing: both groups have their replicas on the same disks, so the target takes over the
/// records that the fence has frozen there. It goes from e to e+2 within the stored step `switching`. If it cannot
/// be completed soon, the shard returns to the source, and the operation starts again as a copy.
///
/// This type decides which command comes next. `ShardMoveChanges` and `ShardMoveRollback` build what is
/// stored. A value lives for one stored step, and none of its state is durable. Every command is
/// idempotent, so a new controller creates a new value and repeats the stored step from its first command.
struct ShardMove: OperationMachine {
    enum Step: Hashable, Sendable {
        /// The source stops serving the shard, and returns its sequencer floor. Clients wait from here
        /// until the new owner is stored.
        case fenceSource
        /// The target starts to serve the shard above that floor.
        case activateTarget
        /// The target copies the records, and reads the missing ones from the source meanwhile.
        case copy
        /// The target's replicas compare digests of their records.
        case verify
        /// The target becomes the sole owner.
        case finishTarget

        /// In a handover, the nodes confirm that their disks hold the frozen records.
        case checkDisks
        /// In a handover, the target becomes the sole owner of those records.
        case takeOver

        /// The fence of a reversal was refused, perhaps because the original move had just finished.
        /// Repeating its `finish` shows whether it had.
        case confirmOriginalFinish

        /// The move was aborted in `switching`. The target promises to refuse a late activation or takeover.
        case declineTarget
        /// The first fence may still be in flight. Once this one is applied, it can have no effect.
        case settleFence
        /// The source serves the shard again, at an epoch above the declined one.
        case reactivateSource
    }

    /// How long a handover may stay in `switching`, where clients and membership changes wait for it.
    private static let handoverTimeout = Nanoseconds.seconds(5)

    private(set) var step: Step
    private let firstStep: Step
    /// Whether the step's command has succeeded. It may be a while until the next `advance`, because the
    /// controller does not run an operation whose record is being stored.
    private var isConfirmed = false
    /// The highest sequencer that the source applied before its fence.
    private var floor = Sequencer.zero
    private var verification = ShardMoveVerification()
    private var diskCheck = HandoverCheck()

    /// Whether the target has promised to refuse the shard.
    var isDeclined: Bool { step == .settleFence || step == .reactivateSource }

    /// Whether the stored step is `declining`, in which the move is being aborted.
    private var isAborting: Bool { firstStep == .declineTarget }

    /// Starts or resumes a stored step. Fails if that step is not part of a move.
    init?(at stored: OperationRecord.Step) {
        switch stored {
        case .switching: firstStep = .fenceSource
        case .copying: firstStep = .copy
        case .verifying: firstStep = .verify
        case .finishing: firstStep = .finishTarget
        case .declining: firstStep = .declineTarget
        default: return nil
        }
        step = firstStep
    }

    // MARK: Progress

    /// Returns what to do now. The controller calls this on every tick and after every success.
    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some ShardMoveCluster, now: Instant
    ) -> [OperationAction] {
        guard let changes = ShardMoveChanges(operation.record, in: cluster) else { return [] }
        let (work, shard) = (changes.work, changes.shard)
        if work.isHandover, firstStep == .fenceSource, !isConfirmed,
            now - operation.progressedAt >= Self.handoverTimeout
        {
            // Without a command in flight, the operation can wait for its groups in `forming`.
            guard operation.mayHaveSent else { return [changes.advance(to: .forming)] }
            let seconds = Self.handoverTimeout.count / 1_000_000_000
            return changes.rollback.abandonHandover("the handover took more than \(seconds) s")
        }
        switch step {
        case .fenceSource:
            if isConfirmed, isAborting { return begin(.takeOver) }
            if isConfirmed { return begin(work.isHandover ? .checkDisks : .activateTarget) }
            // Clients must not wait behind a fence for a target that cannot take over.
            if !operation.mayHaveSent, cluster.serving(work.target) == nil {
                return [.noLeader(of: work.target)]
            }
            return [urgent(.fence(shard.id, shard.epoch, to: work.target), to: work.source)]
        case .activateTarget:
            if isConfirmed { return changes.publishActivation(at: cluster.formatVersion) }
            guard let partitioning = cluster.partitioning(of: work.table) else { return [] }
            let activate = ShardCommand.activate(
                changes.shardInTarget, partitioning, from: work.source, floor: floor)
            return [urgent(activate, to: work.target)]
        case .copy: return ShardMoveCopy.advance(operation, changes, in: cluster, now: now)
        case .verify: return verification.advance(operation, changes, in: cluster, now: now)
        case .finishTarget:
            if isConfirmed {
                return changes.complete(isPaused: operation.isPaused, in: cluster, now: now)
            }
            return [.send(.finish(shard.id, shard.epoch), to: work.target, isUrgent: false)]
        case .checkDisks:
            let voters = cluster.voters(of: work.target)
            switch diskCheck.advance(voters: voters, isLive: cluster.isLive(node:), now: now) {
            case .passed: return begin(.takeOver)
            case .failed(let reason): return changes.rollback.abandonHandover(reason)
            case .pending(let nodes):
                return nodes.map {
                    .checkHandover(
                        shard.id, shard.epoch, from: work.source, to: work.target, on: $0)
                }
            }
        case .takeOver:
            if isConfirmed {
                return changes.complete(isPaused: operation.isPaused, in: cluster, now: now)
            }
            guard let partitioning = cluster.partitioning(of: work.table) else { return [] }
            let takeOver = ShardCommand.takeOver(
                changes.shardInTarget, partitioning, from: work.source, floor: floor)
            return [urgent(takeOver, to: work.target)]
        case .confirmOriginalFinish:
            if isConfirmed {
                return changes.withoutReversal.complete(
                    isPaused: operation.isPaused, in: cluster, now: now)
            }
            return [urgent(.finish(shard.id, shard.epoch), to: work.source)]
        case .declineTarget:
            if isConfirmed { return begin(.settleFence) }
            return [urgent(.decline(shard.id, shard.epoch.next()), to: work.target)]
        case .settleFence:
            if isConfirmed { return begin(.reactivateSource) }
            return [urgent(.fence(shard.id, shard.epoch, to: work.target), to: work.source)]
        case .reactivateSource:
            if isConfirmed, work.isHandover, !operation.record.isCancelled {
                return changes.rollback.restartAsCopy(storing: changes.shardBackInSource)
            }
            if isConfirmed {
                return changes.rollback.endAbort(storing: changes.shardBackInSource, in: cluster)
            }
            guard let partitioning = cluster.partitioning(of: work.table) else { return [] }
            let activate = ShardCommand.activate(
                changes.shardBackInSource, partitioning, from: .none, floor: .zero)
            return [urgent(activate, to: work.source)]
        }
    }

    // MARK: Outcomes of commands

    /// Records that a command of the current step succeeded. The next `advance` acts on it.
    mutating func commandSucceeded(_ outcome: CommandOutcome) {
        if step == .verify { return verification.requestSucceeded() }
        isConfirmed = true
        if step == .fenceSource { floor = outcome.floor }
    }

    /// Records a node's response to `checkHandover`. The next `advance` acts on it.
    mutating func diskChecked(on node: NodeID, _ error: DatabaseError?) {
        diskCheck.observe(error, from: node)
    }

    /// Handles a refusal by a group's log. If it returns no action, the command is repeated.
    mutating func commandRefused(
        _ error: DatabaseError, _ record: OperationRecord, in cluster: some ShardMoveCluster,
        now: Instant
    ) -> [OperationAction] {
        guard let changes = ShardMoveChanges(record, in: cluster) else { return [] }
        let isReversal = changes.work.isReversed
        switch step {
        case .fenceSource where isReversal && error.code == .fenced:
            return begin(.confirmOriginalFinish)
        case .confirmOriginalFinish: return retry(from: .fenceSource)
        case .activateTarget where !isReversal:
            // The source is already fenced, so waiting for this target would keep clients waiting too.
            return changes.rollback.abort(refusal: error)
        case .takeOver where isAborting: return retry(from: .declineTarget)
        case .takeOver:
            return changes.rollback.abandonHandover(
                "group \(changes.work.target) refused the handover: \(error.message)")
        case .declineTarget where error.code == .refused && changes.work.isHandover:
            // The takeover seems to have arrived first. Repeating both commands confirms that, and restores a
            // fence that an unsafe quorum recovery has lost.
            return begin(.fenceSource)
        case .declineTarget where error.code == .refused:
            // The activation arrived first, so the target may have accepted writes.
            return changes.rollback.reverse(storing: [changes.shardInTarget])
        case .settleFence where error.code == .fenced:
            // A previous controller has already reactivated the source.
            return begin(.reactivateSource)
        case .reactivateSource: return retry(from: .settleFence)
        case .verify where error.code == .fenced:
            // After a metadata restore, the target may turn out to be the sole owner already.
            return [changes.advance(to: .finishing)]
        case .verify where error.code == .refused, .finishTarget where error.code == .refused:
            return [changes.advance(to: .copying, "the copy is incomplete: \(error.message)")]
        default: return []
        }
    }

    /// Repeats the stored step from its first command, because an unsafe quorum recovery may have lost
    /// what a group confirmed. The caller discards the commands in flight.
    mutating func forgetConfirmations() {
        (step, isConfirmed) = (firstStep, false)
        verification.forgetRequest()
        diskCheck = HandoverCheck()
    }

    // MARK: Cancellation

    func cancel(_ operation: OperationSnapshot, in cluster: some ShardLookup, now: Instant)
        -> [OperationAction]
    {
        let record = operation.record
        guard let work = record.work else { return [] }
        let rollback = ShardMoveRollback(record, work)
        switch step {
        case _ where work.isHandover && isAborting:
            return rollback.cancelAbandonedHandover()
        case .fenceSource, .activateTarget, .checkDisks, .takeOver, .confirmOriginalFinish:
            return operation.mayHaveSent || work.isReversed
                ? rollback.abortOnRequest() : rollback.cancelUnstarted(in: cluster)
        case .copy, .verify, .finishTarget: return rollback.reverse()
        case .declineTarget, .settleFence, .reactivateSource: return []
        }
    }

    // MARK: Steps within one stored step

    private mutating func begin(_ next: Step) -> [OperationAction] {
        (step, isConfirmed) = (next, false)
        return [.discardCommands, .runAgain]
    }

    private mutating func retry(from earlier: Step) -> [OperationAction] {
        (step, isConfirmed) = (earlier, false)
        return [.discardCommands, .backOff]
    }

    private func urgent(_ command: ShardCommand, to group: GroupID) -> OperationAction {
        .send(command, to: group, isUrgent: true)
    }
}
