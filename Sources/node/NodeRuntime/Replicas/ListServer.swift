import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import WireProtocol

/// Serves the `list` requests of one leader: pages of sorted records, record counts and random records. Pages over few
/// key ranges are read on the event loop, and the others on the disk's list thread.
final class ListServer {
    /// A page over more key ranges than this is read off the event loop. A seek takes a millisecond beside long keys or
    /// on a cold disk, and a HASH table has thousands of ranges: the group would lose its leader meanwhile.
    private static let loopRangesMax = 32
    /// The most pages that are read off the loop at a time on one disk. Each holds a view of an engine.
    private static let widePagesMax = 64
    /// A page that has waited this long for the list thread is refused, since its router has given up or will retry.
    private static let widePatience = Nanoseconds.seconds(5)

    private let raft: RaftDriver
    private let store: ReplicaStore
    private let context: NodeContext
    private let writes: WritePipeline
    private let records: RecordReader
    private let importer: ShardImporter
    private let intake: RequestIntake
    private var responder: Responder { intake.responder }
    private var costs: RequestCosts { intake.costs }
    /// The lists that met an expired record, and wait until its expiry is applied.
    private var listsToRepeat: [(operation: Bytes, waiter: Waiter)] = []

    init(
        _ raft: RaftDriver, writes: WritePipeline, records: RecordReader, importer: ShardImporter,
        intake: RequestIntake
    ) {
        (self.raft, store, context, self.writes) = (raft, raft.store, raft.context, writes)
        (self.records, self.importer, self.intake) = (records, importer, intake)
    }

    /// Serves one page of a list, or returns false if the request must be retried. `overlays` has the records that were
    /// read from the former owners of shards that are still being copied here. With `overlays`, it never returns false.
    func serveList(
        _ operation: ClientOperation, overlays: [Bytes: ShardRecords]? = nil, waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        var reader = ByteReader(operation.value)
        let request = try ListRequest(from: &reader)
        var parts: [OwnedShard] = []
        for part in request.parts { parts.append(try store.state.owned(part.shard, part.epoch)) }
        guard !parts.isEmpty, request.limit > 0, request.limit <= Limits.listPageMax,
            request.parts.count <= Limits.initialShardsMax
        else {
            throw DatabaseError(
                .invalidRequest, "protocol error: the list request has no shard or an invalid limit"
            )
        }
        if let sampling = request.sampling {
            return try serveSample(operation, request, sampling, of: parts[0], waiter: waiter)
        }
        if request.isRoutedCount {
            return try serveCount(operation, request, parts, overlays: overlays, waiter: waiter)
        }
        let isWide = ListMerge.rangeCount(of: parts) > Self.loopRangesMax
        if overlays == nil {
            guard !isWide || raft.disk.widePages < Self.widePagesMax else { return false }
            writes.counter.countList(parts, from: request.from, waiter)
            if !store.imports.isEmpty, try importer.holds(operation, request, parts, waiter: waiter)
            {
                return true
            }
        }
        context.metrics.lists.increment()
        let timer = PageTimer(intake.vitals.threadClock)
        // If the engine has no view left, the page is read on the event loop.
        let view = isWide ? try? store.engine.snapshot() : nil
        let merge = ListMerge(
            engine: view ?? store.engine, store: store.id, parts: parts, request: request,
            withoutValue: operation.flags.contains(.withoutValue),
            time: listTime(for: waiter), overlays: overlays ?? [:])
        if let view {
            runOffLoop(view, parts, Bytes(operation.bytes), waiter) { () throws(DatabaseError) in
                (try merge.run(), [])
            }
        } else {
            try reply(try merge.run(), of: parts, Bytes(operation.bytes), waiter, timer)
        }
        return true
    }

    /// Serves a page of shards that are still being copied here, once all their former owners have sent records for it.
    func finish(_ page: ShardCopies.Page) {
        guard raft.core.canRead else { return raft.respondNotLeader(page.waiter) }
        var overlays: [Bytes: ShardRecords] = [:]
        // A shard whose copy is finished keeps no tombstones: only its own records count then.
        for part in page.parts where store.state.shards[part.request.shard]?.isImporting == true {
            overlays[part.request.from] = part.response
        }
        do throws(DatabaseError) {
            try page.operation.withOperation { (operation) throws(DatabaseError) in
                _ = try serveList(operation, overlays: overlays, waiter: page.waiter)
            }
        } catch {
            raft.refuse(page.waiter, error)
        }
    }

    /// Serves a step of drawing random records from one shard, or returns false if the request must be retried.
    private func serveSample(
        _ operation: ClientOperation, _ request: ListRequest, _ sampling: ListRequest.Sampling,
        of owned: OwnedShard, waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        guard raft.disk.widePages < Self.widePagesMax else { return false }
        writes.counter.countList([owned], from: request.from, waiter)
        context.metrics.lists.increment()
        let timer = PageTimer(intake.vitals.threadClock)
        store.sizes.track(store.state, in: store.id)
        guard case .draws(let seed, let done) = sampling else {
            let count = store.sizes.estimatedRecords(of: owned.shard, in: store.id)
            let page = ListPage(
                count: UInt32(clamping: count ?? 0), hasMore: count == nil, lastKey: [], records: []
            )
            try reply(.page(page), of: [owned], Bytes(operation.bytes), waiter, timer)
            return true
        }
        let page = SamplePage(
            of: owned, in: store, count: Int(request.limit), seed: seed, done: Int(done),
            withoutValue: operation.flags.contains(.withoutValue), time: listTime(for: waiter))
        // If the engine has no view left, the page is read on the event loop.
        if let view = try? store.engine.snapshot() {
            runOffLoop(view, [owned], Bytes(operation.bytes), waiter) { () throws(DatabaseError) in
                (try page.run(view), [])
            }
        } else {
            try reply(
                try page.run(store.engine), of: [owned], Bytes(operation.bytes), waiter, timer)
        }
        return true
    }

    /// Serves a request that only counts records. Arguments and result are as for `serveList`.
    private func serveCount(
        _ operation: ClientOperation, _ request: ListRequest, _ all: [OwnedShard],
        overlays: [Bytes: ShardRecords]?, waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        if overlays == nil {
            guard raft.disk.widePages < Self.widePagesMax else { return false }
            writes.counter.countList(all, from: request.from, waiter)
        }
        let parts = CountPage.remaining(all, from: request.from)
        if parts.first?.isImporting == true {
            try countImporting(operation, request, parts, overlays: overlays, waiter: waiter)
            return true
        }
        context.metrics.lists.increment()
        let timer = PageTimer(intake.vitals.threadClock)
        let page = CountPage(parts, from: request.from, in: store, time: listTime(for: waiter))
        let small = raft.disk.widePages > 0 ? try page.runIfSmall(store.engine) : nil
        // If the engine has no view left, the page is read on the event loop.
        if small == nil, page.readsRecords, let view = try? store.engine.snapshot() {
            runOffLoop(view, all, Bytes(operation.bytes), waiter) { () throws(DatabaseError) in
                try page.run(view)
            }
        } else {
            let (outcome, scans) = if let small { small } else { try page.run(store.engine) }
            for scan in scans { store.sizes.record(scan) }
            try reply(outcome, of: all, Bytes(operation.bytes), waiter, timer)
        }
        return true
    }

    /// Counts one page of `parts[0]`, a shard that is being copied here, merged with its former owner's records.
    private func countImporting(
        _ operation: ClientOperation, _ request: ListRequest, _ parts: [OwnedShard],
        overlays: [Bytes: ShardRecords]?, waiter: Waiter
    ) throws(DatabaseError) {
        // In a RANGE table the order of a list is that of routed keys.
        var routed = parts[0]
        routed.partitioning = .range
        if overlays == nil, try importer.holds(operation, request, [routed], waiter: waiter) {
            return
        }
        context.metrics.lists.increment()
        let timer = PageTimer(intake.vitals.threadClock)
        var outcome = try ListMerge(
            engine: store.engine, store: store.id, parts: [routed], request: request,
            withoutValue: true, time: listTime(for: waiter), overlays: overlays ?? [:]
        ).run()
        switch outcome {
        case .page(let page):
            let next =
                page.hasMore ? page.lastKey + [0] : parts.dropFirst().first?.shard.range.start
            outcome = CountPage.page(UInt64(page.count), page.expiring, next)
        case .ending(_, let routedKey): outcome = .ending(parts[0], routedKey: routedKey)
        case .damaged: break
        }
        try reply(outcome, of: parts, Bytes(operation.bytes), waiter, timer)
    }

    /// Returns the time against which a list checks expiry: the time at which the request arrived. With the current
    /// time, records that keep expiring would make the list restart forever.
    private func listTime(for waiter: Waiter) -> ReadTime {
        let clock = context.versionTime
        let arrival = clock - min(clock, waiter.age(at: context.now).count)
        return ReadTime(group: store.state.time, clock: arrival)
    }

    /// Runs `read` on the disk's list thread, and then responds with its page. The waiter's confirmation covers
    /// `view`, so the page is valid even if the leadership ends meanwhile.
    private func runOffLoop(
        _ view: any EngineSnapshot, _ parts: [OwnedShard], _ list: Bytes, _ waiter: Waiter,
        read: @escaping @Sendable () throws(DatabaseError) -> (ListMerge.Outcome, [SegmentScan])
    ) {
        let deadline = EventLoop.monotonicNow() + Self.widePatience
        raft.disk.widePages += 1
        context.jobs.fetch(on: raft.disk.lister) { [clock = intake.vitals.threadClock] in
            defer { view.release() }
            var timer = PageTimer(clock)
            let result = Result { () throws(DatabaseError) -> (ListMerge.Outcome, [SegmentScan]) in
                guard EventLoop.monotonicNow() < deadline else {
                    throw DatabaseError(
                        .unavailable, "too many multi-shard list requests are queued")
                }
                return try read()
            }
            timer.pause()
            return (result: result, timer: timer)
        } then: { [self] page in
            var timer = page.timer
            timer.resume()
            raft.disk.widePages -= 1
            guard !raft.isFailed else { return raft.respondNotLeader(waiter) }
            do throws(DatabaseError) {
                let (outcome, scans) = try page.result.get()
                for scan in scans { store.sizes.record(scan) }
                try reply(outcome, of: parts, list, waiter, timer)
            } catch {
                raft.refuse(waiter, error)
            }
        }
    }

    private func reply(
        _ outcome: ListMerge.Outcome, of parts: [OwnedShard], _ list: @autoclosure () -> Bytes,
        _ waiter: Waiter, _ timer: PageTimer
    ) throws(DatabaseError) {
        switch outcome {
        case .page(var page):
            if context.formatVersion < .expiryCounts { page.expiring = ExpiringKeys() }
            var writer = ByteWriter()
            page.encode(into: &writer)
            costs.tableLoads.add(
                to: parts[0].shard.table, records: page.records.count, sent: writer.count)
            costs.load.addList(
                parts, group: store.group, records: page.records.count, bytes: writer.count,
                key: { page.records[$0].key })
            let call = timer.finish(sentBytes: writer.count)
            costs.charge(call.cpuTime, to: parts, group: store.group, for: waiter)
            costs.commandCosts.add(call)
            writer.bytes.withUnsafeBytes {
                responder.reply(waiter, flags: .found, sequencer: .zero, payload: $0)
            }
        case .ending(let owned, let routedKey):
            guard raft.core.canPropose else { return raft.respondNotLeader(waiter) }
            try waitForExpiry(of: routedKey, in: owned, list(), waiter)
        case .damaged: throw records.stopDamaged()
        }
    }

    /// Logs the expiry of the record at `routedKey`, unless a write to it is pending, and retries `list` after the next
    /// applied batch.
    private func waitForExpiry(
        of routedKey: Bytes, in owned: OwnedShard, _ list: Bytes, _ waiter: Waiter
    ) throws(DatabaseError) {
        let key = StorageLayout.key(store.id, owned.shard.table, routedKey)
        let hash = key.withUnsafeBytes { stableHash($0) }
        if !writes.requests.willWrite(hash) {
            try writes.logExpiry(of: routedKey, hash, in: owned)
        }
        listsToRepeat.append((list, waiter))
    }

    /// Retries the lists that waited for an expiry. Call after each applied batch.
    func repeatLists() {
        guard !listsToRepeat.isEmpty else { return }
        for (operation, waiter) in exchange(&listsToRepeat, with: []) {
            intake.carryOut(operation, waiter)
        }
    }

    /// Refuses the lists that wait for an expiry, because the leadership has ended.
    func refuseLists() {
        for (_, waiter) in listsToRepeat { raft.respondNotLeader(waiter) }
        listsToRepeat.removeAll()
    }
}
