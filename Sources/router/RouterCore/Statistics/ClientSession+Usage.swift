// What a client uses, and of which table and shard.

import KVBase
import ShardCore
import WireProtocol

extension ClientSession {
    /// For the router's books.
    private var key: ClientKey {
        ClientKey(
            name: String(decoding: profile.shortName, as: UTF8.self), user: userName,
            host: address.host)
    }

    /// The name, user and address by which `kvctl load who` identifies the client.
    var clientDescription: String {
        let key = key
        let origin = "\(key.user) at \(key.host)"
        return key.name.isEmpty ? origin : "\(key.name) (\(origin))"
    }

    /// What is used from now on is of that table; what was gathered goes into the books.
    func use(_ table: TableID) {
        let (former, used) = (usage.table, usage.turn(to: table))
        guard !used.isNothing else { return }
        router.record(used, for: UsageKey(client: key, table: former))
    }

    func rename(_ name: Bytes) {
        closeBooks()
        profile.name = name
    }

    /// Call before the name or the user changes.
    func closeBooks() {
        use(usage.table)
        ticket = ClientMeter.Ticket()
    }

    /// In the history of load a client goes by its name, or else by its user.
    private func validTicket() -> ClientMeter.Ticket {
        if !router.meter.isValid(ticket) {
            ticket = router.meter.ticket(
                for: profile.name.isEmpty
                    ? userName : String(decoding: profile.shortName, as: UTF8.self))
        }
        return ticket
    }

    /// An operation of the slot goes there, with so many bytes.
    func charge(
        _ route: ClusterMap.Route, isWrite: Bool, _ byteCount: Int, _ destination: Destination,
        isAdditionalKey: Bool = false, isQuorum: Bool = false
    ) {
        if usage.table != route.table { use(route.table) }
        let isMeasured = router.receivesCosts && !isQuorum
        let time = isMeasured ? NodeTime() : NodeTime(isWrite: isWrite, bytes: byteCount)
        usage.add(operations: 1, received: byteCount, nodeTime: time)
        let (shard, ticket) = (route.location.shard, validTicket())
        router.meter.count(isWrite: isWrite, bytes: byteCount, time: time, of: shard, by: ticket)
        replies.recordDestination(route.table, shard, in: destination.slot)
        if router.quotas.hasQuotas {
            chargeQuotas(
                isAdditionalKey ? .additionalKey : .request(bytes: byteCount),
                slot: destination.slot)
        }
    }

    /// An answer to an operation of the slot has so many bytes.
    func charge(sent byteCount: Int, _ destination: Destination, isQuorum: Bool = false) {
        let table = replies.recordResponse(byteCount, in: destination.slot)
        if router.quotas.hasQuotas {
            chargeQuotas(.response(bytes: byteCount), slot: destination.slot)
        }
        if usage.table != table { use(table) }
        guard scans.slot == nil else { return usage.add(sent: byteCount) }
        let isMeasured = router.receivesCosts && !isQuorum
        let time = isMeasured ? NodeTime() : NodeTime(bytesRead: UInt64(byteCount))
        usage.add(records: 1, sent: byteCount, nodeTime: time)
        guard byteCount > 0 else { return }
        let (shard, ticket) = (replies[destination.slot].shard, validTicket())
        router.meter.add(bytes: byteCount, time: time, of: shard, by: ticket)
    }

    /// A node has measured this CPU time for an operation of the slot.
    func charge(_ cost: RequestCost, _ destination: Destination) {
        guard isWaiting(for: destination) else { return }
        if cost.isExecution { replies[destination.slot].addExecution(cost.time) }
        let (table, shard) = (replies[destination.slot].table, replies[destination.slot].shard)
        let time = NodeTime(timed: cost.time.count)
        if usage.table != table { use(table) }
        usage.add(nodeTime: time)
        let ticket = validTicket()
        router.meter.add(time: time, of: shard, by: ticket)
    }

    private func chargeQuotas(_ charge: QuotaCharge, slot: UInt32) {
        // `TransactionCharges` has those of EXEC.
        guard commandID(slot).traits.handler != .transaction else { return }
        chargeQuotas(charge, table: replies[slot].table)
    }

    func chargeQuotas(_ charge: QuotaCharge, table: TableID) {
        router.quotas.charge(
            charge, user: userName, table: router.core.map.tables[table]?.name, now: router.now)
    }

    /// A page of a list has come from these shards. As nodes count it: a read of each, of which the first was counted when
    /// it was asked for, and equal parts of the bytes.
    func charge(_ page: ListPage, of shards: [ShardID]) {
        usage.add(records: page.records.count)
        let byteCount = page.records.reduce(0) { $0 + $1.key.count + $1.value.count }
        let ticket = validTicket()
        let time = router.receivesCosts ? NodeTime() : nil
        for (place, shard) in shards.enumerated() {
            if place > 0 {
                router.meter.count(isWrite: false, bytes: 0, time: time, of: shard, by: ticket)
            }
            router.meter.add(bytes: (byteCount + place) / shards.count, of: shard, by: ticket)
        }
    }

    /// Reads and writes in flight for longer than `time`. Scans and table commands are left out: they may take long.
    func requestsWaiting(over time: Nanoseconds) -> UInt64 {
        var count: UInt64 = 0
        for offset in 0..<UInt32(replies.ring.count) {
            let serial = replies.ring.head &+ offset
            guard router.now - replies[serial].opened > time else { break }
            guard replies.ring.isOpen(serial), !programs.isBlocked(serial) else { continue }
            let traits = commandID(serial).traits
            switch traits.operationClass {
            case .get, .put, .delete: count += 1
            case .other: count += traits.handler == .transaction ? 1 : 0
            case .list, .table: break
            }
        }
        return count
    }
}
