import KVBase
import ShardCore

/// Counts a router's requests by client and shard for the load history, in rounds that `takeReport` ends. A request
/// costs one or two integer lookups.
public struct ClientMeter: Sendable {
    /// The most clients per round; further ones are not counted. `cellsMax` limits the pairs of client and shard;
    /// further requests are counted for their client under shard `.none`.
    static let clientsMax = 16_384
    static let cellsMax = 4_096
    /// The most clients in a report. The report keeps the clients that cost nodes the most time.
    static let reportedMax = 256

    /// Identifies a client until the round ends, which saves hashing its name for each request.
    struct Ticket: Sendable {
        fileprivate var round: UInt64 = 0
        /// The client's number; nil if the round already had too many clients.
        fileprivate var client: UInt32?

        /// Creates a ticket that is not valid in any round.
        init() {}
    }

    private struct Cell: Sendable {
        var client: UInt32
        var shard: ShardID
        var reads: UInt64 = 0
        var writes: UInt64 = 0
        var bytes: UInt64 = 0
        var time = NodeTime()
    }

    private var round: UInt64 = 1
    /// The names by client number. `numbers` is the reverse mapping.
    private var names: [String] = []
    private var numbers: [String: UInt32] = [:]
    private var cells: [Cell] = []
    /// The indexes into `cells`, by client and shard. The dictionary is never iterated.
    private var cellIndexes: [UInt64: Int] = [:]
    /// The last cell that was found, since consecutive requests often share it. May be from an earlier round.
    private var recent = 0

    func isValid(_ ticket: Ticket) -> Bool { ticket.round == round }

    mutating func ticket(for name: String) -> Ticket {
        var ticket = Ticket()
        (ticket.round, ticket.client) = (round, numbers[name])
        if ticket.client == nil, names.count < Self.clientsMax {
            ticket.client = UInt32(names.count)
            numbers[name] = ticket.client
            names.append(name)
        }
        return ticket
    }

    /// Counts an operation and its bytes for the ticket's client and `shard`. Without `time`, the node time is
    /// estimated from the kind and size of the operation. Precondition, here and in `add`: the ticket is valid.
    mutating func count(
        isWrite: Bool, bytes: Int, time: NodeTime? = nil, of shard: ShardID, by ticket: Ticket
    ) {
        guard let client = ticket.client else { return }
        let index = cellIndex(client, shard)
        if isWrite { cells[index].writes += 1 } else { cells[index].reads += 1 }
        cells[index].bytes += UInt64(bytes)
        cells[index].time += time ?? NodeTime(isWrite: isWrite, bytes: bytes)
    }

    /// Adds the bytes that an operation has returned, or the time that it has cost its node.
    mutating func add(
        bytes: Int = 0, time: NodeTime = NodeTime(), of shard: ShardID, by ticket: Ticket
    ) {
        guard let client = ticket.client else { return }
        let index = cellIndex(client, shard)
        cells[index].bytes += UInt64(bytes)
        cells[index].time += time
    }

    private mutating func cellIndex(_ client: UInt32, _ shard: ShardID) -> Int {
        if recent < cells.count, cells[recent].client == client, cells[recent].shard == shard {
            return recent
        }
        let key = UInt64(client) << 32 | UInt64(shard.rawValue)
        if let index = cellIndexes[key] {
            recent = index
            return index
        }
        guard cells.count < Self.cellsMax || shard == .none else { return cellIndex(client, .none) }
        cellIndexes[key] = cells.count
        cells.append(Cell(client: client, shard: shard))
        return cells.count - 1
    }

    /// Ends the round, and returns the load by shard of up to `reportedMax` clients, in descending order of node time.
    public mutating func takeReport() -> [ClientHeat] {
        var times = [UInt64](repeating: 0, count: names.count)
        var reported = names.map { ClientHeat(name: $0, shards: []) }
        for cell in cells {
            let heat = Heat(
                reads: cell.reads, writes: cell.writes, bytes: cell.bytes,
                time: cell.time.nominal / 1_000)
            times[Int(cell.client)] += heat.time
            reported[Int(cell.client)].shards.append(ShardHeat(shard: cell.shard, heat: heat))
        }
        round += 1
        (names, numbers, cells, cellIndexes) = ([], [:], [], [:])
        return reported.indices.sorted { (times[$1], $0) < (times[$0], $1) }.prefix(
            Self.reportedMax
        )
        .map { reported[$0] }
    }
}
