import KVBase

/// Decides the steps that write a pulled snapshot to disk. At most one pull and one step run at a time, concurrently.
/// After a crash between any two steps, a new plan continues from the progress that was stored last.
public struct SnapshotPlan<Block> {
    public enum Step {
        case store(SnapshotPullProgress)
        /// Deletes `cleared`, and then ingests `blocks` durably.
        case ingest(cleared: KeyRangeSet, blocks: [Block])
        case install(GroupState, sweeps: KeyRangeSet)
    }

    /// The combined summary of consecutive pull responses whose keys ascend, which form one slice.
    private struct Responses: PullSummary {
        var kind: SnapshotResponse.Kind
        var before: SnapshotPullProgress
        var after: SnapshotPullProgress
        var cleared: KeyRangeSet
        var byteCount = 0
        /// The group's state, which comes with the last response of the transfer.
        var state: GroupState?

        mutating func append(_ next: Responses) {
            (after, state) = (next.after, next.state)
            byteCount += next.byteCount
        }
    }

    /// The progress of all responses, including those that are not durable yet.
    public private(set) var pulled: SnapshotPullProgress
    public private(set) var stored: SnapshotPullProgress
    /// The remaining steps for writing the oldest slice. The first one is running or runs next.
    public private(set) var steps: [Step] = []
    private var slices = SlicePipeline<Responses, Block>()
    private var isComplete = false
    /// The bytes that must be scanned before the next round of changes. It grows by an eighth of the bytes of changes
    /// pulled, so that the scan ends even under heavy writes.
    private var scanBytesOwed = 0
    private let began: Instant
    private var lastRound: Instant

    public init(resuming progress: SnapshotPullProgress = SnapshotPullProgress(), now: Instant) {
        (pulled, stored) = (progress, progress)
        (began, lastRound) = (now, now)
        // A slice may have been ingested after the progress was stored, with records that were deleted since.
        if progress.hasBegun, !progress.missing.isEmpty {
            slices.append(
                [],
                Responses(kind: .scan, before: progress, after: progress, cleared: progress.missing)
            )
            slices.close()
            steps = [.ingest(cleared: progress.missing, blocks: [])]
        }
    }

    // MARK: Pulling

    public var wantsPull: Bool { !isComplete && slices.hasSpace }

    /// The bytes that were pulled, and will take disk space once they are ingested.
    public var bufferedBytes: Int {
        let isFirstWritten = !steps.contains { if case .ingest = $0 { true } else { false } }
        return slices.closed.dropFirst(isFirstWritten ? 1 : 0)
            .reduce(slices.open?.summary.byteCount ?? 0) { $0 + $1.summary.byteCount }
    }

    /// Whether the next pull will return changed records. These are not rate-limited, or a busy group would never be
    /// copied.
    public var expectsChanges: Bool { pulled.round != nil || pulled.missing.isEmpty }

    public func query(for target: ReplicaID, floor: LogIndex, now: Instant) -> SnapshotQuery {
        // Even few changes are pulled now and then, so that replicas whose journals began later can take over.
        let interval = min(max(Nanoseconds((now - began).count / 4), .seconds(1)), .seconds(60))
        var changes: SnapshotQuery.Changes = now - lastRound >= interval ? .now : .ifMany
        if scanBytesOwed > 0 { changes = .later }
        return SnapshotQuery(target: target, progress: pulled, floor: floor, changes: changes)
    }

    /// Adds the response to the last query, which must be of kind `.scan` or `.changes`.
    public mutating func receive(
        _ response: SnapshotResponse, blocks: [Block], byteCount: Int, sliceBytes: Int, now: Instant
    ) {
        let isChanges = response.kind == .changes
        if isChanges { lastRound = now }
        scanBytesOwed = max(0, scanBytesOwed + (isChanges ? byteCount / 8 : -byteCount))
        let cleared = response.progress.missing.subtracting(pulled.missing)
        // A round without changes does not interrupt a slice of the scan.
        let isEmpty = blocks.isEmpty && cleared.isEmpty
        if !cleared.isEmpty || (slices.open?.summary.kind != response.kind && !isEmpty) {
            closeSlice()
        }
        slices.append(
            blocks,
            Responses(
                kind: response.kind, before: pulled, after: response.progress, cleared: cleared,
                byteCount: byteCount, state: response.state))
        (pulled, isComplete) = (response.progress, response.state != nil)
        guard let open = slices.open?.summary else { return }
        let endsRound = open.kind == .changes && pulled.round == nil
        if isComplete || endsRound || open.byteCount >= sliceBytes { closeSlice() }
    }

    /// Closes the open slice. A pause calls this too, so that what was pulled becomes durable.
    public mutating func closeSlice() {
        slices.close()
        planSteps()
    }

    // MARK: Writing

    private mutating func planSteps() {
        guard steps.isEmpty, let slice = slices.closed.first else { return }
        let responses = slice.summary
        if !slice.blocks.isEmpty || !responses.cleared.isEmpty {
            if responses.kind == .changes {
                // The slice alters what counts as copied. After a crash, no older view may complete the snapshot transfer, and the
                // cleared ranges must be missing.
                var intent = responses.after
                (intent.position, intent.round) = (
                    responses.before.position, responses.before.round
                )
                steps.append(.store(intent))
            }
            steps.append(.ingest(cleared: responses.cleared, blocks: slice.blocks))
        }
        if let state = responses.state {
            steps.append(.install(state, sweeps: responses.after.tombstones))
        } else {
            steps.append(.store(responses.after))
        }
    }

    public mutating func didFinishStep() {
        if case .store(let progress) = steps.removeFirst() { stored = progress }
        if steps.isEmpty { slices.didWriteFirst() }
        planSteps()
    }

    /// Replaces the pending `.install` step by storing the progress, so that pulling continues. Precondition:
    /// `.install` is the next step.
    public mutating func reopen() { (steps, isComplete) = ([.store(pulled)], false) }
}
