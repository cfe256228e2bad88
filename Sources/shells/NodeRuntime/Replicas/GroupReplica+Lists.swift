// Pages of sorted lists.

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
    private static let widePatience = Duration.seconds(5)

    /// `overlays`: what the former owners of shards that are being copied hold, once it is known. False, and only without
    /// them: it has to come again.
    func serveList(
        _ operation: Operation, overlays: [Bytes: ShardRecords]? = nil, waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        var reader = ByteReader(operation.value)
        let request = try ListRequest(from: &reader)
        var parts: [OwnedShard] = []
        for part in request.parts { parts.append(try store.state.owned(part.shard, part.epoch)) }
        guard !parts.isEmpty, request.limit > 0, request.limit <= Limits.listPageMax,
            request.parts.count <= Limits.initialShardsMax
        else { throw DatabaseError(.invalidRequest, "list of no shard or with a bad limit") }
        let isWide = ListMerge.rangeCount(of: parts) > Self.loopRangesMax
        if overlays == nil {
            guard !isWide || disk.widePages < Self.widePagesMax else { return false }
            countList(parts, from: request.from)
            if !store.imports.isEmpty, try holds(operation, request, parts, waiter: waiter) {
                return true
            }
        }
        node.metrics.lists.increment()
        // As of when it came: what ends later would have it come again and again.
        let clock = node.versionTime
        let arrival = clock - min(clock, waiter.age(at: node.now).count)
        // Views may be used up.
        let view = isWide ? try? store.engine.snapshot() : nil
        let merge = ListMerge(
            engine: view ?? store.engine, store: store.id, parts: parts, request: request,
            withoutValue: operation.flags.contains(.withoutValue),
            time: ReadTime(floor: store.state.floor, clock: arrival), overlays: overlays ?? [:])
        if let view {
            runOffLoop(merge, view, parts, Bytes(operation.bytes), waiter)
        } else {
            try answer(try merge.run(), of: parts, Bytes(operation.bytes), waiter)
        }
        return true
    }

    /// The page is of the moment of its view, when this replica led, whatever has become of it since.
    private func runOffLoop(
        _ merge: ListMerge, _ view: any EngineSnapshot, _ parts: [OwnedShard], _ list: Bytes,
        _ waiter: Waiter
    ) {
        let deadline = ContinuousClock.now + Self.widePatience
        disk.widePages += 1
        node.surveys.fetch(on: disk.lister) {
            defer { view.release() }
            return Result { () throws(DatabaseError) -> ListMerge.Outcome in
                guard ContinuousClock.now < deadline else {
                    throw DatabaseError(.unavailable, "too many lists over many shards wait")
                }
                return try merge.run()
            }
        } then: { [self] result in
            disk.widePages -= 1
            guard !isFailed else { return answerNotLeader(waiter) }
            do throws(DatabaseError) {
                try answer(try result.get(), of: parts, list, waiter)
            } catch {
                refuse(waiter, error)
            }
        }
    }

    private func answer(
        _ outcome: ListMerge.Outcome, of parts: [OwnedShard], _ list: @autoclosure () -> Bytes,
        _ waiter: Waiter
    ) throws(DatabaseError) {
        switch outcome {
        case .page(let page):
            var writer = ByteWriter()
            page.encode(into: &writer)
            node.tableLoads.add(
                to: parts[0].shard.table, records: page.records.count, sent: writer.count)
            node.load.addList(
                parts, group: group, records: page.records.count, bytes: writer.count)
            writer.bytes.withUnsafeBytes {
                node.answer(waiter, flags: .found, sequencer: .zero, payload: $0)
            }
        case .ending(let owned, let routedKey):
            guard core.canPropose else { return answerNotLeader(waiter) }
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
        listsToRepeat.append((list, node.unconfirmed.withdraw(waiter)))
    }

    /// Something was applied.
    func repeatLists() {
        guard !listsToRepeat.isEmpty else { return }
        var lists: [(operation: Bytes, waiter: Waiter)] = []
        swap(&lists, &listsToRepeat)
        for (operation, waiter) in lists { node.carryOut(operation, waiter) }
    }

    /// Nothing will be.
    func refuseLists() {
        for (_, waiter) in listsToRepeat { answerNotLeader(waiter) }
        listsToRepeat.removeAll()
    }
}
