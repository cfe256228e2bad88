// What a client uses, and of which table and shard.

import EventLoop
import KVBase
import RouterCore
import ShardCore

extension ClientSession {
    /// A client's name may be as long as a command; books, the slow log and their pages have hundreds of them.
    private static let nameBytesMax = 128

    /// As much of its name as operators are told.
    var toldName: ArraySlice<UInt8> { clientName.prefix(Self.nameBytesMax) }

    /// For the router's books.
    private var key: ClientKey {
        ClientKey(
            name: String(decoding: toldName, as: UTF8.self), user: userName, host: address.host)
    }

    /// What is used from now on is of that table; what was gathered goes into the books.
    func use(_ table: TableID) {
        let (former, used) = (usage.table, usage.turn(to: table))
        guard !used.isNothing else { return }
        router.usage.add(used, of: former, by: key)
    }

    /// Before it goes by another name or user.
    func closeBooks() {
        use(usage.table)
        ticket = ClientMeter.Ticket()
    }

    /// In the history of load a client goes by its name, or else by its user.
    private func validTicket() -> ClientMeter.Ticket {
        if !router.meter.isValid(ticket) {
            ticket = router.meter.ticket(
                for: clientName.isEmpty ? userName : String(decoding: toldName, as: UTF8.self))
        }
        return ticket
    }

    /// An operation of the slot goes there, with so many bytes.
    func charge(
        _ route: ClusterMap.Route, isWrite: Bool, _ byteCount: Int, _ destination: Destination,
        isAdditionalKey: Bool = false
    ) {
        if usage.table != route.table { use(route.table) }
        usage.add(operations: 1, received: byteCount)
        let (shard, ticket) = (route.location.shard, validTicket())
        router.meter.count(isWrite: isWrite, bytes: byteCount, of: shard, by: ticket)
        ring.recordDestination(route.table, shard, in: destination.slot)
        if router.quotas.hasQuotas {
            chargeQuotas(
                isAdditionalKey ? .additionalKey : .request(bytes: byteCount),
                slot: destination.slot)
        }
    }

    /// An answer to an operation of the slot has so many bytes.
    func charge(sent byteCount: Int, _ destination: Destination) {
        let table = ring.recordResponse(byteCount, in: destination.slot)
        if router.quotas.hasQuotas {
            chargeQuotas(.response(bytes: byteCount), slot: destination.slot)
        }
        if usage.table != table { use(table) }
        guard case nil = walk else { return usage.add(sent: byteCount) }
        usage.add(records: 1, sent: byteCount)
        guard byteCount > 0 else { return }
        let (shard, ticket) = (ring[destination.slot].shard, validTicket())
        router.meter.add(bytes: byteCount, listed: 0, of: shard, by: ticket)
    }

    private func chargeQuotas(_ charge: QuotaCharge, slot: UInt32) {
        // `TransactionCharges` has those of EXEC.
        guard ring[slot].kind != CommandID.exec.rawValue else { return }
        chargeQuotas(charge, table: ring[slot].table)
    }

    func chargeQuotas(_ charge: QuotaCharge, table: TableID) {
        router.quotas.charge(
            charge, user: userName, table: router.core.map.tables[table]?.name, now: router.now)
    }

    /// A page of a list has come from these shards. As nodes count it: a read of each, of which the first was counted when
    /// it was asked for, and equal parts of the records.
    func charge(_ page: ListPage, of shards: [ShardID]) {
        usage.add(records: page.records.count)
        let byteCount = page.records.reduce(0) { $0 + $1.key.count + $1.value.count }
        let ticket = validTicket()
        for (place, shard) in shards.enumerated() {
            if place > 0 { router.meter.count(isWrite: false, bytes: 0, of: shard, by: ticket) }
            router.meter.add(
                bytes: (byteCount + place) / shards.count,
                listed: (page.records.count + place) / shards.count, of: shard, by: ticket)
        }
    }

    /// Takes what a node has answered.
    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        guard isWaiting(for: destination) else { return }
        charge(sent: answer.payload.count, destination)
        if answer.holders == .leader { hasUnconfirmedWrite = true }
        self.answer(destination, answer)
    }
}
