// What requests take up in the minute that runs, gathered from what nodes tell.

import KVBase
import ShardCore

/// What was counted of one minute so far.
public struct HeatCount: Hashable, Sendable {
    /// Since 1970.
    public var minute: UInt32
    /// For how long of it.
    public var seconds: UInt32
    /// One for each shard and node that told of it, in any order. Of table `.none`: of shards that there was no room for.
    public var cells: [HeatCell]
    /// For each cell, who told of it.
    public var nodes: [NodeID] = []
    /// That the cells are of.
    public var tables: [HeatTable]
}

struct HeatMinute: Sendable {
    /// What further ones take up only counts for their nodes.
    static let shardsMax = 65_536
    /// It is told so often, in milliseconds: the next controller that acts lacks no more than that.
    static let interval: UInt64 = 15_000

    private struct Served: Sendable {
        var node: NodeID
        var cells = SortedRecords<ShardID, HeatCell>()
        var rest = Heat()
    }

    private var served = SortedRecords<NodeID, Served>()
    private var cellCount = 0
    private var minute: UInt64 = 0
    private var begin = Instant.origin
    /// The interval that runs; 0 before the first.
    private var number: UInt64 = 0

    /// Load follows the keys: a shard that was cut or joined in this minute has the bounds that it got.
    mutating func add(_ heat: Heat, to shard: Shard, of node: NodeID) {
        let hasRoom = cellCount < Self.shardsMax
        var isNew = false
        func add(to own: inout Served) {
            let isKnown = own.cells.update(shard.id) {
                $0.range = shard.range
                $0.heat += heat
            }
            guard !isKnown else { return }
            guard hasRoom else {
                own.rest += heat
                return
            }
            own.cells.set(
                HeatCell(table: shard.table, range: shard.range, heat: heat), for: shard.id)
            isNew = true
        }
        if !served.update(node, add) {
            var own = Served(node: node)
            add(to: &own)
            served.set(own, for: node)
        }
        if isNew { cellCount += 1 }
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
            (served, cellCount, minute, begin) = (SortedRecords(), 0, clock / 60_000, now)
        }
        return count
    }

    private func count(now: Instant, _ table: (TableID) -> HeatTable?) -> HeatCount {
        var tables = SortedRecords<TableID, HeatTable>()
        var cells: [HeatCell] = []
        var nodes: [NodeID] = []
        for one in served.elements {
            cells += one.cells.elements
            if !one.rest.isNothing {
                cells.append(HeatCell(table: .none, range: .all, heat: one.rest))
            }
            nodes += repeatElement(one.node, count: cells.count - nodes.count)
        }
        for cell in cells where tables[cell.table] == nil {
            if let table = table(cell.table) { tables.set(table, for: table.id) }
        }
        return HeatCount(
            minute: UInt32(clamping: minute),
            seconds: UInt32(clamping: min((now - begin).count / 1_000_000_000, 60)),
            cells: cells, nodes: nodes, tables: Array(tables.elements))
    }
}

extension Controller {
    /// Takes what a node tells of the last seconds, also of shards that it does not lead any more.
    mutating func observe(_ heat: [ShardHeat], of node: NodeID) {
        for told in heat {
            if let shard = shards[told.shard] { self.heat.add(told.heat, to: shard, of: node) }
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
