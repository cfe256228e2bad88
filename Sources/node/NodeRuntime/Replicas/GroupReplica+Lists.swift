// Pages of sorted lists.

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import WireProtocol

extension GroupReplica {
    /// A page over more ranges is read off the loop. Finding a place in an engine takes a millisecond beside long keys
    /// or on a cold disk, and a HASH table has thousands: the group would lose its leader for it.
    private static let loopRangesMax = 32
    /// Such pages at a time on one disk. Each holds a view of an engine.
    private static let widePagesMax = 64
    /// One that has waited longer for its turn is not read: its router may have given it up, and else asks again.
    private static let widePatience = Nanoseconds.seconds(5)

    /// `overlays`: what the former owners of shards that are being copied hold, once it is known. False, and only without
    /// them: it has to come again.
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
        if request.isRoutedCount {
            return try serveCount(operation, request, parts, overlays: overlays, waiter: waiter)
        }
        let isWide = ListMerge.rangeCount(of: parts) > Self.loopRangesMax
        if overlays == nil {
            guard !isWide || disk.widePages < Self.widePagesMax else { return false }
            counter.countList(parts, from: request.from, waiter)
            if !store.imports.isEmpty, try holds(operation, request, parts, waiter: waiter) {
                return true
            }
        }
        context.metrics.lists.increment()
        let timer = PageTimer(node.vitals.threadClock)
        // Views may be used up.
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

    /// As `serveList`.
    private func serveCount(
        _ operation: ClientOperation, _ request: ListRequest, _ all: [OwnedShard],
        overlays: [Bytes: ShardRecords]?, waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        if overlays == nil {
            guard disk.widePages < Self.widePagesMax else { return false }
            counter.countList(all, from: request.from, waiter)
        }
        let parts = CountPage.remaining(all, from: request.from)
        if parts.first?.isImporting == true {
            try countImporting(operation, request, parts, overlays: overlays, waiter: waiter)
            return true
        }
        context.metrics.lists.increment()
        let timer = PageTimer(node.vitals.threadClock)
        let page = CountPage(parts, from: request.from, in: store, time: listTime(for: waiter))
        let small = disk.widePages > 0 ? try page.runIfSmall(store.engine) : nil
        // Views may be used up.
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

    /// Counts a page of the first shard by merging its records with those of its former owner.
    private func countImporting(
        _ operation: ClientOperation, _ request: ListRequest, _ parts: [OwnedShard],
        overlays: [Bytes: ShardRecords]?, waiter: Waiter
    ) throws(DatabaseError) {
        // In a RANGE table the order of a list is that of routed keys.
        var routed = parts[0]
        routed.partitioning = .range
        if overlays == nil, try holds(operation, request, [routed], waiter: waiter) { return }
        context.metrics.lists.increment()
        let timer = PageTimer(node.vitals.threadClock)
        var outcome = try ListMerge(
            engine: store.engine, store: store.id, parts: [routed], request: request,
            withoutValue: true, time: listTime(for: waiter), overlays: overlays ?? [:]
        ).run()
        switch outcome {
        case .page(let page):
            let next =
                page.hasMore ? page.lastKey + [0] : parts.dropFirst().first?.shard.range.start
            outcome = CountPage.page(UInt64(page.count), next)
        case .ending(_, let routedKey): outcome = .ending(parts[0], routedKey: routedKey)
        case .damaged: break
        }
        try reply(outcome, of: parts, Bytes(operation.bytes), waiter, timer)
    }

    /// As of when the list came: what ends later would have it come again and again.
    private func listTime(for waiter: Waiter) -> ReadTime {
        let clock = context.versionTime
        let arrival = clock - min(clock, waiter.age(at: context.now).count)
        return ReadTime(floor: store.state.floor, clock: arrival)
    }

    /// The page is of the moment of its view, when this replica led, whatever has become of it since.
    private func runOffLoop(
        _ view: any EngineSnapshot, _ parts: [OwnedShard], _ list: Bytes, _ waiter: Waiter,
        read: @escaping @Sendable () throws(DatabaseError) -> (ListMerge.Outcome, [SegmentScan])
    ) {
        let deadline = EventLoop.monotonicNow() + Self.widePatience
        disk.widePages += 1
        context.jobs.fetch(on: disk.lister) { [clock = node.vitals.threadClock] in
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
            disk.widePages -= 1
            guard !isFailed else { return respondNotLeader(waiter) }
            do throws(DatabaseError) {
                let (outcome, scans) = try page.result.get()
                for scan in scans { store.sizes.record(scan) }
                try reply(outcome, of: parts, list, waiter, timer)
            } catch {
                refuse(waiter, error)
            }
        }
    }

    private func reply(
        _ outcome: ListMerge.Outcome, of parts: [OwnedShard], _ list: @autoclosure () -> Bytes,
        _ waiter: Waiter, _ timer: PageTimer
    ) throws(DatabaseError) {
        switch outcome {
        case .page(let page):
            var writer = ByteWriter()
            page.encode(into: &writer)
            node.costs.tableLoads.add(
                to: parts[0].shard.table, records: page.records.count, sent: writer.count)
            node.costs.load.addList(
                parts, group: group, records: page.records.count, bytes: writer.count,
                key: { page.records[$0].key })
            let call = timer.finish(sentBytes: writer.count)
            node.costs.charge(call.cpuTime, to: parts, group: group, for: waiter)
            node.costs.commandCosts.add(call)
            writer.bytes.withUnsafeBytes {
                node.responder.reply(waiter, flags: .found, sequencer: .zero, payload: $0)
            }
        case .ending(let owned, let routedKey):
            guard core.canPropose else { return respondNotLeader(waiter) }
            try waitForExpiry(of: routedKey, in: owned, list(), waiter)
        case .damaged: throw stopDamaged()
        }
    }

    /// The list comes again behind the next entry, whose time has passed all deadlines that it met.
    private func waitForExpiry(
        of routedKey: Bytes, in owned: OwnedShard, _ list: Bytes, _ waiter: Waiter
    ) throws(DatabaseError) {
        let key = StorageLayout.key(store.id, owned.shard.table, routedKey)
        let hash = key.withUnsafeBytes { stableHash($0) }
        if !requests.willWrite(hash) {
            try logExpiry(of: routedKey, hash, in: owned)
        }
        listsToRepeat.append((list, node.responder.unconfirmed.withdraw(waiter)))
    }

    /// Something was applied.
    func repeatLists() {
        guard !listsToRepeat.isEmpty else { return }
        var lists: [(operation: Bytes, waiter: Waiter)] = []
        swap(&lists, &listsToRepeat)
        for (operation, waiter) in lists { node.intake.carryOut(operation, waiter) }
    }

    /// Nothing will be.
    func refuseLists() {
        for (_, waiter) in listsToRepeat { respondNotLeader(waiter) }
        listsToRepeat.removeAll()
    }
}
