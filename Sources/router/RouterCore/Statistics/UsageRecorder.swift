import KVBase
import ShardCore
import WireProtocol

/// Attributes a connection's requests, bytes and node time to its client, their tables and shards, and quotas.
final class UsageRecorder {
    private let router: Router
    private let connection: Connection
    private let pipeline: Pipeline

    @exclusivity(unchecked) private var unreported = TableUsage()
    @exclusivity(unchecked) private var ticket = ClientMeter.Ticket()

    init(_ connection: Connection, _ pipeline: Pipeline) {
        router = pipeline.router
        (self.connection, self.pipeline) = (connection, pipeline)
    }

    /// Reports the usage so far to the router, and attributes further usage to `table`.
    func use(_ table: TableID) {
        let (former, used) = (unreported.table, unreported.switchTable(to: table))
        guard !used.isZero else { return }
        router.record(used, for: UsageKey(client: connection.usageKey, table: former))
    }

    func rename(_ name: Bytes) {
        endAttribution()
        connection.profile.name = name
    }

    /// Reports the usage under the client's present identity. Call before its name or user changes.
    func endAttribution() {
        use(unreported.table)
        ticket = ClientMeter.Ticket()
    }

    /// Returns the client's `ClientMeter` ticket for the current round. The ticket is for the client's name, or for its
    /// user name if the client is unnamed.
    private func validTicket() -> ClientMeter.Ticket {
        if !router.meter.isValid(ticket) {
            ticket = router.meter.ticket(
                for: connection.profile.name.isEmpty
                    ? connection.userName
                    : String(decoding: connection.profile.shortName, as: UTF8.self))
        }
        return ticket
    }

    /// Counts a request of `byteCount` bytes along `route` in the usage, load history and quotas, and notes its table
    /// and shard in the destination's reply slot. `isAdditionalKey` marks a further key of a multi-key request. Quotas
    /// do not count `unchargedBytes` of the request.
    func charge(
        _ route: ClusterMap.Route, isWrite: Bool, _ byteCount: Int, _ destination: Destination,
        isAdditionalKey: Bool = false, isQuorum: Bool = false, unchargedBytes: Int = 0
    ) {
        if unreported.table != route.table { use(route.table) }
        let isMeasured = router.receivesCosts && !isQuorum
        let time = isMeasured ? NodeTime() : NodeTime(isWrite: isWrite, bytes: byteCount)
        unreported.add(operations: 1, received: byteCount, nodeTime: time)
        let (shard, ticket) = (route.location.shard, validTicket())
        router.meter.count(isWrite: isWrite, bytes: byteCount, time: time, of: shard, by: ticket)
        pipeline.replies.recordDestination(route.table, shard, in: destination.slot)
        if router.quotas.hasQuotas {
            chargeQuotas(
                isAdditionalKey ? .additionalKey : .request(bytes: byteCount - unchargedBytes),
                slot: destination.slot)
        }
    }

    /// Counts a response of `byteCount` bytes in its reply slot, the usage and quotas, and, unless a scan is running,
    /// in the load history.
    func charge(sent byteCount: Int, _ destination: Destination, isQuorum: Bool = false) {
        let table = pipeline.replies.recordResponse(byteCount, in: destination.slot)
        if router.quotas.hasQuotas {
            chargeQuotas(.response(bytes: byteCount), slot: destination.slot)
        }
        if unreported.table != table { use(table) }
        guard pipeline.scanSlot == nil else { return unreported.add(sent: byteCount) }
        let isMeasured = router.receivesCosts && !isQuorum
        let time = isMeasured ? NodeTime() : NodeTime(bytesRead: UInt64(byteCount))
        unreported.add(records: 1, sent: byteCount, nodeTime: time)
        guard byteCount > 0 else { return }
        let (shard, ticket) = (pipeline.replies[destination.slot].shard, validTicket())
        router.meter.add(bytes: byteCount, time: time, of: shard, by: ticket)
    }

    /// Adds the CPU time that a node has measured for an operation to its command's reply slot, the usage and the load
    /// history.
    func charge(_ cost: RequestCost, _ destination: Destination) {
        guard pipeline.isWaiting(for: destination) else { return }
        if cost.isExecution { pipeline.replies[destination.slot].addExecution(cost.time) }
        let (table, shard) = (
            pipeline.replies[destination.slot].table, pipeline.replies[destination.slot].shard
        )
        let time = NodeTime(timed: cost.time.count)
        if unreported.table != table { use(table) }
        unreported.add(nodeTime: time)
        let ticket = validTicket()
        router.meter.add(time: time, of: shard, by: ticket)
    }

    /// Ends a blocked command's exemption from quotas, and charges its reply of `replyBytes` bytes. Does nothing if the
    /// slot is not exempt.
    func endExemption(of slot: UInt32, replyBytes: Int) {
        guard exchange(&pipeline.replies[slot].isExemptFromQuotas, with: false) else { return }
        guard router.quotas.hasQuotas, replyBytes > 0 else { return }
        chargeQuotas(.response(bytes: replyBytes), slot: slot)
    }

    private func chargeQuotas(_ charge: QuotaCharge, slot: UInt32) {
        guard !pipeline.replies[slot].isExemptFromQuotas else { return }
        // `TransactionCharges` accounts for EXEC.
        guard pipeline.commandID(slot).traits.handler != .transaction else { return }
        chargeQuotas(charge, table: pipeline.replies[slot].table)
    }

    func chargeQuotas(_ charge: QuotaCharge, table: TableID) {
        router.quotas.charge(
            charge, user: connection.user, table: router.core.map.tables[table]?.name,
            now: router.now)
    }

    /// Records a page of a scan in the usage and the load history. As on nodes, each of `shards` gets one read and an
    /// equal part of the bytes. The first shard's read was counted when the request was sent.
    func charge(_ page: ListPage, of shards: [ShardID]) {
        unreported.add(records: page.records.count)
        let byteCount = page.records.reduce(0) { $0 + $1.key.count + $1.value.count }
        let ticket = validTicket()
        let time = router.receivesCosts ? NodeTime() : nil
        for (index, shard) in shards.enumerated() {
            if index > 0 {
                router.meter.count(isWrite: false, bytes: 0, time: time, of: shard, by: ticket)
            }
            router.meter.add(bytes: (byteCount + index) / shards.count, of: shard, by: ticket)
        }
    }

    func addRecords(_ count: Int) { unreported.add(records: count) }

    func report() { use(unreported.table) }
}
