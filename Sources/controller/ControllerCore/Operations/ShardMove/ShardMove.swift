import KVBase
import ShardCore

/// Moves a shard from a source group to a target group (docs/internals/migration.md). It is the whole of a `move`
/// operation, and the middle part of a split or merge that changes a shard's group.
///
/// The stored shard says which group serves it: the source at epoch e until the activation, the target at e+1 while it
/// copies, and the target at e+2 once it is the sole owner. A refused activation, or a cancellation before it, *aborts*
/// the move: the source serves the shard again, at e+2. A later cancellation *reverses* the move: `work.source` and
/// `work.target` are exchanged, and the same steps run again at higher epochs. So in a reversal, `work.source` is the
/// original target.
///
/// A *handover* copies nothing: both groups have their replicas on the same disks, so the target takes over the records
/// that the fence has frozen there. It goes from e to e+2 within the stored step `switching`. If it cannot be completed
/// soon, the shard returns to the source, and the operation starts again as a copy.
///
/// Each stored step (`OperationRecord.Step`) maps to these values of `Step`:
/// - `forming`: none. The operation waits for its groups and for its turn, in `ShardPreparation`, while the source
///   still serves the shard. A failed handover returns there.
/// - `switching`: `fenceSource`, then `activateTarget`, or in a handover `checkDisks` and `takeOver`. A reversal may
///   need `confirmOriginalFinish`.
/// - `copying`, `verifying`, `finishing`: `copy`, `verify`, `finishTarget`, respectively.
/// - `declining` (an abort): `declineTarget`, `settleFence`, `reactivateSource`.
///
/// An abort races with the commands that `switching` has sent, and the target's log decides. If the target refuses to
/// decline, it already has the shard and may have accepted writes, so the source must not simply resume. A copying move
/// is then reversed. In a handover the target is then the sole owner already, so the aborting move goes to
/// `fenceSource` and `takeOver`, and completes.
///
/// This type decides which command comes next. `ShardMoveChanges` and `ShardMoveRollback` build what is stored. A value
/// lives for one stored step, and none of its state is durable. Every command is idempotent, so a new controller
/// creates a new value and repeats the stored step from its first command.
struct ShardMove: OperationMachine {
    enum Step: Hashable, Sendable {
        /// The source stops serving the shard, and returns its sequencer floor. Clients wait from here
        /// until the new owner is stored.
        case fenceSource
        /// The target starts to serve the shard, and issues only sequencers above the highest that the source applied.
        case activateTarget
        /// The target copies the records, and reads the missing ones from the source meanwhile.
        case copy
        /// The target's replicas compare digests of their records.
        case verify
        /// The target becomes the sole owner.
        case finishTarget

        /// In a handover, the nodes confirm that their disks hold all records of the fenced shard.
        case checkDisks
        /// In a handover, the target becomes the sole owner of the records that the source left on their shared disks.
        case takeOver

        /// In a reversal, the original target (now `work.source`) rejected the fence, perhaps because the original move
        /// had just finished and raised the epoch. This step repeats that `finish`. If it succeeds, the cancellation
        /// came too late, and the original move is completed.
        case confirmOriginalFinish

        /// The move was aborted in `switching`. The target promises to refuse a late activation or takeover.
        case declineTarget
        /// In an abort, the source is sent the same fence as in `fenceSource`, which it may or may not have applied.
        /// Afterwards it is certainly fenced, as `reactivateSource` requires. A fence from `fenceSource` that is still
        /// in flight is then harmless: it is a duplicate before the reactivation, and has a stale epoch after it.
        case settleFence
        /// The source serves the shard again, at an epoch above the declined one.
        case reactivateSource
    }

    /// How long a handover may stay in `switching`, where clients and membership changes wait for it. The time in
    /// which a large commit keeps the source from fencing does not count.
    private static let handoverTimeout = Nanoseconds.seconds(5)

    private(set) var step: Step
    private let firstStep: Step
    /// Whether the step's command has succeeded. It may be a while until the next `advance`, because the
    /// controller does not run an operation whose record is being stored.
    private var isConfirmed = false
    /// The highest sequencer that the source group applied before it was fenced.
    private var floor = Sequencer.zero
    private var verification = ShardMoveVerification()
    private var diskCheck = HandoverCheck()

    /// Whether the target has promised to refuse the shard.
    var isDeclined: Bool { step == .settleFence || step == .reactivateSource }

    /// Whether the stored step is `declining`, in which the move is being aborted.
    private var isAborting: Bool { firstStep == .declineTarget }

    /// Creates the machine that starts or resumes a stored step. Returns nil if that step is not part of a move.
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
            // If no fence was sent, nothing must be undone, and the operation waits for its groups in `forming` again.
            guard operation.mayHaveSent else { return [changes.advance(to: .forming)] }
            let seconds = Self.handoverTimeout.count / 1_000_000_000
            return changes.rollback.abandonHandover("the handover took more than \(seconds) s")
        }
        switch step {
        case .fenceSource:
            // An abort gets here only if the target refused to decline a handover, because it has taken the shard over.
            // The idempotent `takeOver` confirms that, and then the move completes.
            if isConfirmed, isAborting { return begin(.takeOver) }
            if isConfirmed { return begin(work.isHandover ? .checkDisks : .activateTarget) }
            // Clients must not wait behind a fence for a target that cannot take over.
            if !operation.mayHaveSent, cluster.serving(work.target) == nil {
                return [.noLeader(of: work.target)]
            }
            return [urgent(.fence(shard.id, shard.epoch, to: work.target), to: work.source)]
        case .activateTarget:
            if isConfirmed { return changes.publishActivation() }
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
            // If the takeover's reply is lost, repair may remove a marked replica before the move completes.
            case .passed: return [.passVerdicts(in: work)] + begin(.takeOver)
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

    /// Handles a group's rejection of the step's command. If it returns no action, the command is repeated.
    ///
    /// `.fenced` means that the command does not match the group's state of the shard: the epoch differs, or the group
    /// lacks the shard or has given it up. It does not refer to the `fence` command. `.refused` means that another
    /// precondition fails: for example, the copy is incomplete, or a target that is asked to decline has the shard.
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
            // The takeover seems to have arrived first, so the abort is too late and the handover must be completed.
            // Repeating the fence and the takeover confirms that, and restores a fence that an unsafe quorum recovery
            // has lost. If the takeover is refused after all, the abort starts again.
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

    /// Ends the move at once if it has sent nothing, aborts it before the activation, and reverses it afterwards. A
    /// handover that is already being aborted is marked as cancelled, so that it does not start again as a copy.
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

    /// Goes back to an earlier step after a delay. A rejection shows that the earlier step's result no longer holds,
    /// usually because an unsafe quorum recovery has lost log entries, so repeating only the rejected command would
    /// never succeed:
    /// - `confirmOriginalFinish`: the original move has not finished, so the reversal's fence is tried again.
    /// - `takeOver` in an abort: the target does not own the shard after all, so it is asked to decline again.
    /// - `reactivateSource`: the source is not fenced, so it is fenced again.
    ///
    /// No counter limits these retries. They end because the earlier command establishes what is missing. If a
    /// recovered group has lost the shard itself, `Reconciliation` ends the operation or restores the shard.
    private mutating func retry(from earlier: Step) -> [OperationAction] {
        (step, isConfirmed) = (earlier, false)
        return [.discardCommands, .backOff]
    }

    /// Sends a command on which clients wait, so that it is repeated sooner than others.
    private func urgent(_ command: ShardCommand, to group: GroupID) -> OperationAction {
        .send(command, to: group, isUrgent: true)
    }
}
