// The target's side of a fill: what to pull next, and in which order answers become durable.

import KVBase
import ReplicationCore

/// One pull at a time runs beside one step at a time. After a crash between any two steps, a new pipeline continues
/// from the progress that was stored last.
public struct FillPipeline<Block> {
    public enum Step {
        case store(FillProgress)
        /// Durably. `cleared` is deleted first.
        case ingest(cleared: KeyRangeSet, blocks: [Block])
        case install(GroupState, sweeps: KeyRangeSet)
    }

    /// Consecutive answers whose keys ascend.
    private struct OpenSlice {
        var kind: FillAnswer.Kind
        var before: FillProgress
        var cleared: KeyRangeSet
        var blocks: [Block] = []
        var byteCount = 0
    }

    /// Includes answers that are not durable yet.
    public private(set) var pulled: FillProgress
    public private(set) var stored: FillProgress
    /// The first one is under way or next.
    public private(set) var steps: [Step] = []
    private var open: OpenSlice?
    private var isComplete = false
    /// The scan gets an eighth of what changes took before the next round, so that it ends.
    private var scanBytesOwed = 0
    private let began: Instant
    private var lastRound: Instant

    public init(resuming progress: FillProgress = FillProgress(), now: Instant) {
        (pulled, stored) = (progress, progress)
        (began, lastRound) = (now, now)
        // A slice may have been ingested after the progress was stored, with records that were deleted since.
        if progress.hasBegun, !progress.missing.isEmpty {
            steps = [.ingest(cleared: progress.missing, blocks: [])]
        }
    }

    // MARK: Pulling

    /// Keeps what a crash can lose, and memory, to about two slices.
    public var wantsPull: Bool {
        let unstored = steps.count { if case .store = $0 { true } else { false } }
        return !isComplete && unstored < 2
    }

    /// Changes are not paced: a group that is written faster than the pace would never be copied.
    public var expectsChanges: Bool { pulled.round != nil || pulled.missing.isEmpty }

    public func query(for target: ReplicaID, floor: LogIndex, now: Instant) -> FillQuery {
        // Even few changes are pulled now and then, so that replicas whose journals began later can take over.
        let interval = min(max(Nanoseconds((now - began).count / 4), .seconds(1)), .seconds(60))
        var changes: FillQuery.Changes = now - lastRound >= interval ? .now : .ifMany
        if scanBytesOwed > 0 { changes = .later }
        return FillQuery(target: target, progress: pulled, floor: floor, changes: changes)
    }

    /// Precondition: the answer to the last query, of kind `.scan` or `.changes`.
    public mutating func receive(
        _ answer: FillAnswer, blocks: [Block], byteCount: Int, sliceBytes: Int, now: Instant
    ) {
        let isChanges = answer.kind == .changes
        if isChanges { lastRound = now }
        scanBytesOwed = max(0, scanBytesOwed + (isChanges ? byteCount / 8 : -byteCount))
        let cleared = answer.progress.missing.subtracting(pulled.missing)
        // A round without changes does not interrupt a slice of the scan.
        let isEmpty = blocks.isEmpty && cleared.isEmpty
        if !cleared.isEmpty || (open?.kind != answer.kind && !isEmpty) { closeSlice() }
        var slice = open ?? OpenSlice(kind: answer.kind, before: pulled, cleared: cleared)
        slice.blocks += blocks
        slice.byteCount += byteCount
        (open, pulled, isComplete) = (slice, answer.progress, answer.state != nil)
        let endsRound = slice.kind == .changes && pulled.round == nil
        if isComplete || endsRound || slice.byteCount >= sliceBytes { closeSlice() }
        if let state = answer.state { steps.append(.install(state, sweeps: pulled.tombstones)) }
    }

    /// For a pause too, so that what was pulled becomes durable.
    public mutating func closeSlice() {
        guard let slice = open.take() else { return }
        if !slice.blocks.isEmpty || !slice.cleared.isEmpty {
            if slice.kind == .changes {
                // The slice alters what counts as copied. After a crash, no older view may complete the fill, and the
                // cleared ranges must be missing.
                var intent = pulled
                (intent.position, intent.round) = (slice.before.position, slice.before.round)
                steps.append(.store(intent))
            }
            steps.append(.ingest(cleared: slice.cleared, blocks: slice.blocks))
        }
        if !isComplete { steps.append(.store(pulled)) }
    }

    // MARK: Writing

    public mutating func didFinishStep() {
        if case .store(let progress) = steps.removeFirst() { stored = progress }
    }

    /// Goes on pulling instead of installing. Precondition: that is the next step.
    public mutating func reopen() { (steps, isComplete) = ([.store(pulled)], false) }
}
