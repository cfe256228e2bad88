import KVBase
import LoadHistory
import ShardCore

/// The load counted so far in one minute.
public struct HeatCount: Hashable, Sendable {
    public struct Part: Hashable, Sendable {
        public var part: HeatPart
        /// The load of this node or client, with one cell per shard, in any order. A cell of table `.none` sums the
        /// shards that exceed `HeatMinute.shardsMax` or no longer exist.
        public var cells: [HeatCell]
    }

    /// The start of the minute, in minutes since 1970.
    public var minute: UInt32
    /// How many seconds of the minute were measured.
    public var seconds: UInt32
    /// The load of each node, then of each client, in the order in which they were first reported.
    public var parts: [Part]
    /// The tables that the cells refer to.
    public var tables: [HeatTable]

    /// The cells of all nodes, which together count each request once.
    var cells: [HeatCell] { parts.filter { $0.part.kind == .nodes }.flatMap(\.cells) }
}

struct HeatMinute: Sendable {
    /// The maximum number of per-shard counters in a minute, for all nodes together and again for all clients. Further
    /// load is added to a catch-all cell.
    static let shardsMax = 65_536
    /// Clients beyond this number are not counted.
    static let clientsMax = 16_384
    /// How often the minute's count is emitted to the load history, in milliseconds. A controller failover loses the
    /// load of at most this period.
    static let interval: UInt64 = 15_000

    /// The counts for one kind of source: nodes or clients.
    private struct Tally: Sendable {
        private struct Share: Sendable {
            var part: HeatPart
            var cells = SortedRecords<ShardID, HeatCell>()
            var rest = Heat()
        }

        private var shares: [Share] = []
        /// Maps each source to its index in `shares`. For look-up only.
        private var indexes: [HeatPart: Int] = [:]
        private var cellCount = 0

        /// Adds load that `part`, a node or client, reported for a shard. A shard that was split or merged during this
        /// minute is counted with its new bounds.
        mutating func add(_ heat: Heat, to shard: Shard?, of part: HeatPart) {
            let index = indexes[part] ?? shares.count
            if index == shares.count {
                guard part.kind == .nodes || index < clientsMax else { return }
                indexes[part] = index
                shares.append(Share(part: part))
            }
            guard let shard else {
                shares[index].rest += heat
                return
            }
            let isKnown = shares[index].cells.update(shard.id) {
                $0.range = shard.range
                $0.heat += heat
            }
            guard !isKnown else { return }
            guard cellCount < shardsMax else {
                shares[index].rest += heat
                return
            }
            shares[index].cells.set(
                HeatCell(table: shard.table, range: shard.range, heat: heat), for: shard.id)
            cellCount += 1
        }

        var parts: [HeatCount.Part] {
            shares.map { share in
                let rest = HeatCell(table: .none, range: .all, heat: share.rest)
                return HeatCount.Part(
                    part: share.part,
                    cells: Array(share.cells.elements) + (share.rest.isZero ? [] : [rest]))
            }
        }
    }

    private var nodes = Tally()
    private var clients = Tally()
    private var minute: UInt64 = 0
    private var begin = Instant.origin
    /// The wall clock divided by `interval` at the last call of `advance`, or 0 before the first.
    private var number: UInt64 = 0

    /// Adds load that `part`, a node or client, reported for a shard. `shard` is nil if it is unknown.
    mutating func add(_ heat: Heat, to shard: Shard?, of part: HeatPart) {
        switch part {
        case .node: nodes.add(heat, to: shard, of: part)
        case .client: clients.add(heat, to: shard, of: part)
        }
    }

    /// Returns the load counted so far in the minute if a new `interval` has begun, and otherwise nil. Resets the count
    /// when the minute changes. `clock` is in Unix milliseconds.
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
