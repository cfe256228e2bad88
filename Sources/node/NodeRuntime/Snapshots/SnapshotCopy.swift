// Carries out a `SnapshotPlan`: pulls records and ingests them into a new store.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import StorageAPI
import SystemdSupport

final class SnapshotCopy {
    enum Outcome {
        case complete(StoreContents)
        case failed(reason: String)
    }

    /// The current parameters for pulling: the leader's term, the oldest acceptable log index, and the sources.
    struct Allowance {
        /// The term of the leader.
        var term: Term
        var floor: LogIndex
        /// The nodes to pull from, the best first and the leader last.
        var sources: [NodeID]
        /// Whether the leader is a last resort, because it is slow or is being replaced.
        var avoidsLeader: Bool
        /// Whether the group can commit without this replica.
        var hasMajority: Bool
        /// The number of snapshots being received on this disk, which share the memory for slices.
        var snapshotCount: Int
    }

    private static let changesBytesMax = 8 << 20

    let store: StoreID
    let file: SnapshotProgressFile
    private(set) var plan: SnapshotPlan<RecordBlock>
    private let context: NodeContext
    private let transfers: Transfers
    /// The replica's existing store, which stays in use until the copied store is installed.
    private let current: ReplicaStore
    private let disk: Disk
    /// Returns the parameters for the next pull. Nil pauses the copy until `proceed` is called again.
    private let allowance: () -> Allowance?
    private let didEnd: (Outcome) -> Void
    /// The key ranges that were still to be copied when this process began or resumed the copy.
    private let resumedWithout: KeyRangeSet
    private var sources = SnapshotSources()
    private var request: IORequest?
    private var pull: TransferTask?
    private var step: TransferTask?
    /// The leader's term at the time of the last pull.
    private var term = Term.none
    private var isStopped = false
    private var warningDue = Instant.origin

    init(
        replacing current: ReplicaStore, on disk: Disk, into store: StoreID,
        from progress: SnapshotPullProgress, _ context: NodeContext, transfers: Transfers,
        allowance: @escaping () -> Allowance?, didEnd: @escaping (Outcome) -> Void
    ) {
        (self.current, self.disk, self.context, self.transfers) = (
            current, disk, context, transfers
        )
        self.store = store
        self.allowance = allowance
        self.didEnd = didEnd
        resumedWithout = progress.missing
        file = SnapshotProgressFile(
            current.group, current.replica, disk: disk.path, engine: current.engineKind)
        plan = SnapshotPlan(resuming: progress, now: context.now)
    }

    /// Stops the copy for good. No callback follows.
    func stop() {
        isStopped = true
        request?.cancel()
        pull?.cancel()
        step?.cancel()
    }

    /// Starts the next pull and the next write step, unless they are running. Each call retries what has failed.
    func proceed() {
        guard !isStopped else { return }
        if request == nil, pull == nil, plan.wantsPull {
            if allowance() == nil {
                plan.closeSlice()
            } else if plan.expectsChanges {
                startPull(bytesMax: Self.changesBytesMax)
            } else {
                request = disk.scheduler.request(.repair) { [weak self] grant in
                    self?.request = nil
                    self?.startPull(bytesMax: grant.bytes)
                }
            }
        }
        if step == nil, let next = plan.steps.first { start(next) }
    }

    private func end(_ outcome: Outcome) {
        stop()
        didEnd(outcome)
    }

    // MARK: Pulling

    private func startPull(bytesMax: Int) {
        let began = context.now
        guard let allowed = allowance() else { return plan.closeSlice() }
        if exchange(&term, with: allowed.term) != allowed.term { sources = SnapshotSources() }
        guard
            let source = sources.choose(
                from: allowed.sources, staysWithLast: plan.pulled.isSettling,
                avoidsLeader: allowed.avoidsLeader, now: began)
        else { return plan.closeSlice() }
        let share = min(
            max(RecordBlock.bytesTarget, SliceSize.bytesMax / allowed.snapshotCount),
            context.limits.sliceShare(among: allowed.snapshotCount))
        let query = plan.query(for: current.replica, floor: allowed.floor, now: began)
        pull = transfers.pull(
            .replica, of: current.group, query: query.encoded(), bytesMax: min(bytesMax, share),
            from: source, into: disk
        ) { [weak self] result in
            guard let self else { return }
            pull = nil
            let kind = receive(
                result, from: source, sliceBytesMax: min(share, context.limits.sliceBytesMax))
            let now = context.now
            if kind == .scan || kind == .changes {
                sources.didSucceed(source)
            } else {
                disk.scheduler.charge(.repair, bytes: 0)
                sources.didFail(source, after: now - began, now: now)
            }
            if source == allowed.sources.last,
                sources.mustRestart(
                    after: kind, isAhead: plan.pulled.newestView.index > allowed.floor,
                    hasMajority: allowed.hasMajority, copiedBytes: plan.pulled.bytes, now: now)
            {
                return end(
                    .failed(
                        reason:
                            "snapshot transfer failed: no replica has the changes made since the snapshot began"
                    ))
            }
            proceed()
        }
    }

    /// Passes a pull's records to the plan, and returns the kind of the response; nil if it failed or is invalid.
    private func receive(
        _ result: Result<Pulled, DatabaseError>, from source: NodeID, sliceBytesMax: Int
    ) -> SnapshotResponse.Kind? {
        let scheduler = disk.scheduler
        do throws(DatabaseError) {
            let pulled = try result.get()
            let response = try SnapshotResponse.decode(pulled.summary)
            guard response.kind == .scan || response.kind == .changes else { return response.kind }
            let lastKeys = pulled.blocks.compactMap(\.lastKey)
            guard lastKeys.allSatisfy({ $0.withUnsafeBytes(SnapshotPullProgress.allKeys.contains) })
            else {
                throw DatabaseError(
                    .malformed, "invalid snapshot: it contains keys that belong to no table")
            }
            let (bytes, isScan) = (pulled.byteCount, response.kind == .scan)
            context.metrics.snapshotBytesReceived.increment(by: UInt64(bytes))
            scheduler.charge(
                .repair, bytes: isScan ? bytes : 0, peer: pulled.sourceLimit)
            let sliceBytes =
                isScan
                ? SliceSize.bytes(
                    rate: scheduler.rate(of: .repair), copied: response.progress.bytes)
                : Self.changesBytesMax
            plan.receive(
                response, blocks: pulled.blocks, byteCount: bytes,
                sliceBytes: min(sliceBytes, sliceBytesMax), now: context.now)
            return response.kind
        } catch {
            guard warningDue <= context.now else { return nil }
            warningDue = context.now + .seconds(30)
            context.log.notice(
                "cannot fetch snapshot data from a source replica; retrying",
                [
                    LogField("group", current.group), LogField("source", source),
                    LogField("reason", error.message),
                ])
            return nil
        }
    }

    // MARK: Writing

    private func start(_ next: SnapshotPlan<RecordBlock>.Step) {
        let (store, file, disk) = (self.store, self.file, self.disk)
        switch next {
        case .store(let progress):
            step = TransferTask()
            context.jobs.fetch(on: disk.transferThreads.writer) {
                Result { () throws(DatabaseError) in try file.write(progress, of: store) }
            } then: { [weak self] (result: Result<Void, DatabaseError>) in
                guard let self, !isStopped else { return }
                guard case .failure(let error) = result else { return didFinishStep(nil) }
                if error.fault != nil { disk.report(error) }
                didFinishStep(error)
            }
        case .ingest(let cleared, let blocks):
            let (ranges, kind) = (
                cleared.ranges.map { $0.inStore(store) }, current.engineKind
            )
            let slice = Slice(
                prefix: StorageLayout.range(store).start, cleared: ranges, blocks: blocks)
            // The first clearing deletes only what a restart left behind. Reclaiming that is not worth compacting the
            // slices that follow.
            let freed = cleared == resumedWithout ? [] : ranges
            step = transfers.ingest(
                slice, into: current.engine, on: disk,
                then: { [weak self] error in
                    for range in freed where error == nil { disk.reclaim(range, of: kind) }
                    self?.didFinishStep(error)
                })
        case .install(let state, let sweeps):
            guard let allowed = allowance() else { return }
            // The leader may have compacted the entries after the snapshot, or lead the group after an unsafe recovery.
            guard allowed.term == term, state.applied.index >= allowed.floor else {
                plan.reopen()
                return proceed()
            }
            let ranges = sweeps.ranges.map { $0.inStore(store) }
            end(.complete(StoreContents(id: store, state: state, sweeps: ranges)))
        }
    }

    private func didFinishStep(_ error: DatabaseError?) {
        step = nil
        if let error {
            if error.fault == nil { end(.failed(reason: error.message)) }
            return
        }
        plan.didFinishStep()
        proceed()
    }
}
