// One replica's part in copying a shard in slices (docs/internals/migration.md).

import KVBase
import ReplicationCore
import ShardCore

/// The state of the replica that a `ShardImport` gets with each poll.
public struct ImportContext: Sendable {
    public enum Role: Sendable {
        /// The replica leads. `mayPropose` is false while a pending command could end the import before a cursor
        /// advance.
        case leader(NodeID, Membership, isPaused: Bool, mayPropose: Bool)
        /// The replica follows the leader of `term`. `awaits` is a command from the leader's log that the replica
        /// cannot append until it has ingested the command's records.
        case follower(awaits: IngestedRange?, term: Term)
    }

    let role: Role
    let cursor: CopyPosition
    let applied: LogIndex
    let hasSpace: Bool
    let sliceBytes: Int
    let now: Instant

    public init(
        role: Role, cursor: CopyPosition, applied: LogIndex, hasSpace: Bool, sliceBytes: Int,
        now: Instant
    ) {
        self.role = role
        self.cursor = cursor
        self.applied = applied
        self.hasSpace = hasSpace
        self.sliceBytes = sliceBytes
        self.now = now
    }
}

extension SliceSize {
    /// The slice size in bytes, capped to bound the memory of `imports` concurrent imports, which hold two slices each.
    public static func bytes(rate: UInt64, copied: UInt64, imports: Int) -> Int {
        min(bytes(rate: rate, copied: copied), max(1 << 20, 4 * bytesMax / max(1, imports)))
    }
}

extension GroupState {
    /// The most shards that a group restores at a time. It bounds memory, since a restore activates all shards at once.
    private static let restoresMax = 4

    /// Returns the shards among `ids` that a leader should copy now: every moving shard with records left to copy, and
    /// up to `restoresMax` shards that are being restored.
    public func importsToRun(among ids: [ShardID]) -> [Shard] {
        let open = ids.compactMap { shards[$0] }.filter { $0.cursor != .end }
        let restores = open.filter(\.isRestoring).prefix(Self.restoresMax)
        return (open.filter { !$0.isRestoring } + restores).map(\.shard)
    }
}

/// One replica's state machine for importing a shard: it decides what to pull, ingest and log. It is not persisted,
/// since the replicated cursor is the durable progress. Call `poll` after every event, and regularly.
public struct ShardImport<Block: Sendable>: Sendable {
    public enum Action: Sendable {
        /// Pull records, then call `didPull` or `didFailToPull`.
        case pull(SliceQuery)
        /// Make all applied entries durable, then call `didCheckpoint`.
        case checkpoint
        /// Ingest the blocks, then call `didIngest` or `didFailToIngest`.
        case ingest([Block])
        /// Cancel the pull and the ingestion in progress, without reporting their results.
        case cancel
        /// Log the blocks as imported records, followed by the command. Call `didSettleProposal` once the outcome is
        /// known.
        case propose([Block], LogCommand, SliceSummary)
        case notifyFollowers(ImportNotice)
        case notifyLeader(ImportNotice)
    }

    private static var leaseTime: Nanoseconds { .milliseconds(800) }
    private static var leaseInterval: Nanoseconds { .milliseconds(200) }

    private enum Checkpoint { case needed, running, done }

    public let shard: ShardID
    public let epoch: Epoch
    private let isRestore: Bool
    private let floor: Sequencer
    private let loggedBytesMax: Int
    private var since: Sequencer
    /// The range that this replica has ingested. The slices in `pipeline` continue from the end of this range.
    public private(set) var ingested: Range<CopyPosition>
    /// The ingested slices that the cursor has not passed.
    private var durable: [SliceSummary] = []
    private var pipeline = SlicePipeline<SliceSummary, Block>()
    /// The state of the checkpoint that must precede ingestion. Slices go below the engine's recent writes, so the
    /// activation's range deletion and a reversed move's older records must be flushed first, and never be replayed.
    private var checkpoint = Checkpoint.needed
    /// Whether records are ingested as slices. It is set once the shard has proved too large to copy through the log.
    private var usesSlices = false
    /// Whether no source can supply more slices.
    private var isExhausted = false
    /// Whether the rest of the shard is copied through the log, whatever its size. Only the leader pulls records then.
    private var logsRemainder = false
    /// Whether this replica has noticed that the source group had an unsafe quorum recovery. Until then, every pull
    /// carries the import's sequencer floor, which the source compares with its own to detect such a recovery.
    private var isSourceRevived = false
    private var isPulling = false
    private var isIngesting = false
    private var isProposing = false
    private var wasLeader = false
    /// The earliest time to retry a failed pull. `ingestAt` is the same for a failed ingestion.
    private var pullAt = Instant.origin
    private var ingestAt = Instant.origin
    /// The last `ImportLease` that this replica sent as leader or received as follower, and when.
    private var lease: (terms: ImportLease, at: Instant)?
    private var owesReport = false
    private var quorum: ImportQuorum?

    /// Starts the import at the shard's cursor. The replica already has the records with sequencers up to `since`. If
    /// no more than `loggedBytesMax` bytes remain, they are copied through the log instead of being ingested.
    public init(_ owned: OwnedShard, since: Sequencer, loggedBytesMax: Int) {
        shard = owned.shard.id
        epoch = owned.shard.epoch
        isRestore = owned.isRestoring
        if case .importing(_, let given, _) = owned.phase { floor = given } else { floor = .zero }
        self.since = since
        self.loggedBytesMax = loggedBytesMax
        ingested = owned.cursor..<owned.cursor
    }

    /// Where the next pull begins.
    private var pulled: CopyPosition { pipeline.newest?.end ?? ingested.upperBound }

    /// The end positions of the durable and the closed slices, in order.
    private var ends: [CopyPosition] { durable.map(\.end) + pipeline.closed.map(\.summary.end) }

    /// Returns whether this replica has all records of `range`, either ingested or below its applied `cursor`, and so
    /// may append the range's log entry.
    public func covers(_ range: IngestedRange, cursor: CopyPosition) -> Bool {
        let from = max(CopyPosition(range.from), cursor)
        return range.to <= from || ingested.lowerBound <= from && range.to <= ingested.upperBound
    }

    // MARK: Events

    public mutating func didPull(_ blocks: [Block], _ summary: SliceSummary) {
        precondition(isPulling && summary.end > pulled)
        (isPulling, isExhausted) = (false, false)
        pipeline.append(blocks, summary)
    }

    public mutating func didFailToPull(retryAt time: Instant) {
        (isPulling, pullAt) = (false, time)
        // The only source may be a leader that waits for these records.
        if usesSlices { pipeline.close() }
    }

    /// Records that no source will supply more slices, so that the leader copies the rest through the log. The records
    /// pulled so far are kept, because the source may have lost them. Does nothing on a follower.
    public mutating func didExhaustSources() {
        guard wasLeader, !logsRemainder else { return }
        isExhausted = true
        pipeline.close()
    }

    public mutating func didSeeRevivedSource() { isSourceRevived = true }

    public mutating func didCheckpoint() { checkpoint = .done }

    public mutating func didIngest() {
        (isIngesting, owesReport) = (false, true)
        let slice = pipeline.didWriteFirst()
        durable.append(slice)
        ingested = ingested.lowerBound..<slice.end
    }

    public mutating func didFailToIngest(retryAt time: Instant) {
        (isIngesting, ingestAt) = (false, time)
    }

    /// Records that the pending proposal was applied, or never will be.
    public mutating func didSettleProposal() { isProposing = false }

    public mutating func receive(_ notice: ImportNotice, from node: NodeID, now: Instant) {
        guard notice.shard == shard, notice.epoch == epoch else { return }
        switch notice.content {
        case .lease(let terms):
            lease = (terms, now)
            since = max(since, terms.since)
            owesReport = true
        case .progress(let position): quorum?.receive(position, from: node, now: now)
        }
    }

    // MARK: Decisions

    public mutating func poll(_ context: ImportContext) -> [Action] {
        var actions: [Action] = []
        durable.removeAll { $0.end <= context.cursor }
        switch context.role {
        case .leader(let node, let membership, let isPaused, let mayPropose):
            assume(isLeader: true, &actions)
            continueFrom(context.cursor, &actions)
            if isExhausted, ends.isEmpty, !isProposing {
                cancel(&actions)
                (isExhausted, logsRemainder, usesSlices) = (false, true, false)
            }
            closeOrLogSlice(context, isPaused: isPaused, mayPropose: mayPropose, &actions)
            guard !isPaused else {
                // Followers fall silent without leases, which must not count against them afterwards.
                quorum = nil
                break
            }
            if usesSlices {
                renewLease(context, &actions)
                if mayPropose { advance(context, as: node, in: membership, &actions) }
            }
            let awaitsLog = !usesSlices && (isProposing || isFull(context))
            if ends.count < sliceWindow, !awaitsLog { pull(to: .end, context, &actions) }
        case .follower(let awaited, let term):
            assume(isLeader: false, &actions)
            if let awaited, !covers(awaited, cursor: context.cursor) {
                catchUp(with: awaited, in: term, context, &actions)
            } else {
                follow(context, &actions)
            }
            if exchange(&owesReport, with: false) {
                actions.append(.notifyLeader(notice(.progress(ingested.upperBound))))
            }
        }
        write(context, &actions)
        return actions
    }

    private mutating func assume(isLeader: Bool, _ actions: inout [Action]) {
        guard isLeader != wasLeader else { return }
        (wasLeader, lease, quorum) = (isLeader, nil, nil)
        // Only the leader reads the archive, or records for the log.
        if isRestore || logsRemainder { cancel(&actions) }
        (isExhausted, logsRemainder) = (false, false)
    }

    /// Discards the pending slices and restarts the copy at `position`, unless `position` lies within the range that is
    /// already ingested or pulled.
    private mutating func continueFrom(_ position: CopyPosition, _ actions: inout [Action]) {
        guard position < ingested.lowerBound || position > pulled else { return }
        cancel(&actions)
        (ingested, durable) = (position..<position, [])
    }

    private mutating func cancel(_ actions: inout [Action]) {
        if isPulling || isIngesting { actions.append(.cancel) }
        (isPulling, isIngesting) = (false, false)
        pipeline = SlicePipeline()
    }

    private func isFull(_ context: ImportContext) -> Bool {
        guard let open = pipeline.open?.summary else { return false }
        return logsRemainder || open.end == .end || open.cost >= context.sliceBytes
    }

    private mutating func pull(
        to end: CopyPosition, loggedIn term: Term = .none, _ context: ImportContext,
        _ actions: inout [Action]
    ) {
        guard !isPulling, context.hasSpace, context.now >= pullAt, pipeline.hasSpace,
            pulled < end, let from = pulled.key
        else { return }
        isPulling = true
        actions.append(
            .pull(
                SliceQuery(
                    shard: shard, epoch: epoch, from: from, to: end,
                    since: logsRemainder ? .zero : since, loggedIn: term,
                    floor: logsRemainder && isSourceRevived ? .zero : floor, isForLog: logsRemainder
                )))
    }

    private mutating func write(_ context: ImportContext, _ actions: inout [Action]) {
        if !pipeline.closed.isEmpty { usesSlices = true }
        if usesSlices, checkpoint == .needed {
            checkpoint = .running
            actions.append(.checkpoint)
        }
        guard checkpoint == .done, !isIngesting, context.now >= ingestAt,
            let slice = pipeline.closed.first
        else { return }
        isIngesting = true
        actions.append(.ingest(slice.blocks))
    }

    private func notice(_ content: ImportNotice.Content) -> ImportNotice {
        ImportNotice(shard: shard, epoch: epoch, content: content)
    }

    // MARK: Leader

    private mutating func closeOrLogSlice(
        _ context: ImportContext, isPaused: Bool, mayPropose: Bool, _ actions: inout [Action]
    ) {
        guard let open = pipeline.open, let from = context.cursor.key else { return }
        let summary = open.summary
        // The source of a reversed move reads much and sends little.
        let isSparse = 2 * summary.bytes < summary.cost
        if summary.bytes > loggedBytesMax || isFull(context) && summary.end != .end && !isSparse {
            usesSlices = !logsRemainder
        }
        if usesSlices {
            if isFull(context) || isPaused { pipeline.close() }
        } else if isFull(context), mayPropose, !isPaused, !isProposing {
            // If the proposal is lost, the records are pulled again.
            cancel(&actions)
            isProposing = true
            let advance = ShardCommand.advance(shard, epoch, from: from, to: summary.end.key)
            actions.append(.propose(open.blocks, .shard(advance), summary))
        }
    }

    private mutating func renewLease(_ context: ImportContext, _ actions: inout [Action]) {
        if quorum == nil { quorum = ImportQuorum(now: context.now) }
        let goal = isRestore ? ingested.upperBound : ends.first ?? context.cursor
        let terms = ImportLease(cursor: context.cursor, goal: goal, since: since)
        if let lease, lease.terms == terms, context.now - lease.at < Self.leaseInterval { return }
        lease = (terms, context.now)
        actions.append(.notifyFollowers(notice(.lease(terms))))
    }

    private mutating func advance(
        _ context: ImportContext, as node: NodeID, in membership: Membership,
        _ actions: inout [Action]
    ) {
        guard !isProposing, let slice = durable.first, let from = context.cursor.key,
            quorum?.allowsAdvance(to: slice.end, in: membership, leader: node, now: context.now)
                == true
        else { return }
        isProposing = true
        let range = IngestedRange(
            shard: shard, epoch: epoch, from: from, to: slice.end, witness: slice.witness,
            basis: context.applied)
        actions.append(.propose([], .ingested(range), slice))
    }

    // MARK: Follower

    /// Pulls the records of a log entry that this follower cannot append yet, even without an `ImportLease`. It does
    /// not wait for the cursor to reach `range.from`: under a new leader, earlier entries may only commit after this
    /// one is appended.
    private mutating func catchUp(
        with range: IngestedRange, in term: Term, _ context: ImportContext,
        _ actions: inout [Action]
    ) {
        usesSlices = true
        continueFrom(max(CopyPosition(range.from), context.cursor), &actions)
        if isFull(context) || pulled >= range.to { pipeline.close() }
        pull(to: range.to, loggedIn: term, context, &actions)
    }

    private mutating func follow(_ context: ImportContext, _ actions: inout [Action]) {
        if context.cursor > pulled { continueFrom(context.cursor, &actions) }
        guard let lease, context.now - lease.at < Self.leaseTime else {
            // A pause may be long, so the open slice does not stay in memory.
            return usesSlices ? pipeline.close() : cancel(&actions)
        }
        usesSlices = true
        let terms = lease.terms
        let end = isRestore ? terms.goal : .end
        // The leader's slices may be larger than two of this replica's.
        let isWindowFull = ends.count { $0 > terms.cursor } >= sliceWindow
        if isFull(context) || pulled >= (isWindowFull ? terms.goal : end) {
            pipeline.close()
        }
        // Below the leader's cursor, only the log tells what is missing here.
        guard pulled >= terms.cursor else { return }
        let ahead = ends.count { $0 > terms.cursor }
        pull(to: ahead < sliceWindow ? end : terms.goal, context, &actions)
    }
}
