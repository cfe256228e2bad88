// What requests take up in the minute that runs, gathered from what nodes and routers tell.

import KVBase
import ShardCore

/// What was counted of one minute so far.
public struct HeatCount: Hashable, Sendable {
    public struct Part: Hashable, Sendable {
        public var part: HeatPart
        /// One for each shard, in any order. Of table `.none`: of shards that there was no room for, or that are gone.
        public var cells: [HeatCell]
    }

    /// Since 1970.
    public var minute: UInt32
    /// For how long of it.
    public var seconds: UInt32
    /// In the order in which they were heard of.
    public var parts: [Part]
    /// That the cells are of.
    public var tables: [HeatTable]

    /// Of all nodes: each request once.
    var cells: [HeatCell] { parts.filter { $0.part.kind == .nodes }.flatMap(\.cells) }
}

struct HeatMinute: Sendable {
    /// Of nodes, and of clients. What further shards take up only counts as the rest of their part.
    static let shardsMax = 65_536
    /// Further ones are not counted.
    static let clientsMax = 16_384
    /// It is told so often, in milliseconds: the next controller that acts lacks no more than that.
    static let interval: UInt64 = 15_000

    /// Of one kind of parts.
    private struct Tally: Sendable {
        private struct Share: Sendable {
            var part: HeatPart
            var cells = SortedRecords<ShardID, HeatCell>()
            var rest = Heat()
        }

        private var shares: [Share] = []
        /// In `shares`. For look-up only.
        private var places: [HeatPart: Int] = [:]
        private var cellCount = 0

        /// Load follows the keys: a shard that was cut or joined in this minute has the bounds that it got.
        mutating func add(_ heat: Heat, to shard: Shard?, of part: HeatPart) {
            let place = places[part] ?? shares.count
            if place == shares.count {
                guard part.kind == .nodes || place < clientsMax else { return }
                places[part] = place
                shares.append(Share(part: part))
            }
            guard let shard else {
                shares[place].rest += heat
                return
            }
            let isKnown = shares[place].cells.update(shard.id) {
                $0.range = shard.range
                $0.heat += heat
            }
            guard !isKnown else { return }
            guard cellCount < shardsMax else {
                shares[place].rest += heat
                return
            }
            shares[place].cells.set(
                HeatCell(table: shard.table, range: shard.range, heat: heat), for: shard.id)
            cellCount += 1
        }

        var parts: [HeatCount.Part] {
            shares.map { share in
                let rest = HeatCell(table: .none, range: .all, heat: share.rest)
                return HeatCount.Part(
                    part: share.part,
                    cells: Array(share.cells.elements) + (share.rest.isNothing ? [] : [rest]))
            }
        }
    }

    private var nodes = Tally()
    private var clients = Tally()
    private var minute: UInt64 = 0
    private var begin = Instant.origin
    /// The interval that runs; 0 before the first.
    private var number: UInt64 = 0

    /// `shard`: nil when it is not known.
    mutating func add(_ heat: Heat, to shard: Shard?, of part: HeatPart) {
        switch part {
        case .node: nodes.add(heat, to: shard, of: part)
        case .client: clients.add(heat, to: shard, of: part)
        }
    }

    /// What there is to tell, when another interval has begun. `clock`: in milliseconds since 1970.
    mutating func advance(
        to clock: UInt64, now: Instant, table: (TableID) -> HeatTable?
    ) -> HeatCount? {
        let number = clock / Self.interval
        guard number != self.number else { return nil }
        let isFirst = self.number == 0
        self.number = number
        let count = isFirst ? nil : count(now: now, table)
        if isFirst || clock / 60_000 != minute {
            (nodes, clients, minute, begin) = (Tally(), Tally(), clock / 60_000, now)
        }
        return count
    }

    private func count(now: Instant, _ table: (TableID) -> HeatTable?) -> HeatCount {
        var tables = SortedRecords<TableID, HeatTable>()
        let parts = nodes.parts + clients.parts
        for cell in parts.lazy.flatMap(\.cells) where tables[cell.table] == nil {
            if let table = table(cell.table) { tables.set(table, for: table.id) }
        }
        return HeatCount(
            minute: UInt32(clamping: minute),
            seconds: UInt32(clamping: min((now - begin).count / 1_000_000_000, 60)),
            parts: parts, tables: Array(tables.elements))
    }
}

extension Controller {
    /// Takes what a node tells of the last seconds, also of shards that it does not lead any more.
    mutating func observe(_ heat: [ShardHeat], of node: NodeID) {
        for told in heat {
            guard let shard = shards[told.shard] else { continue }
            self.heat.add(told.heat, to: shard, of: .node(node))
        }
    }

    /// The same of a router.
    mutating func observe(_ clients: [ClientHeat]) {
        guard isActing else { return }
        for client in clients {
            for told in client.shards {
                heat.add(told.heat, to: shards[told.shard], of: .client(client.name))
            }
        }
    }

    mutating func tellHeat(at clock: UInt64, now: Instant, into effects: inout ControllerEffects) {
        guard isActing else { return }
        let tables = tables
        let count = heat.advance(to: clock, now: now) { id in
            tables[id].map { HeatTable(id: id, name: $0.name, partitioning: $0.partitioning) }
        }
        if let count { effects.append(.heat(count)) }
    }
}
