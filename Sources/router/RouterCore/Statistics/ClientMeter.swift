// What each client asks of each shard: counted by a router, for the history of load.

import KVBase
import ShardCore

/// Counts in rounds: `take` ends one. A request costs a look-up of an integer, and one more for a value that it brings.
public struct ClientMeter: Sendable {
    /// In a round. Further clients are not counted, further shards only as the rest of their client.
    static let clientsMax = 16_384
    static let cellsMax = 4_096
    /// The busiest are told.
    static let reportedMax = 256

    /// Stands for a client's name until the round ends.
    struct Ticket: Sendable {
        fileprivate var round: UInt64 = 0
        /// Nil: there was no room.
        fileprivate var client: UInt32?

        /// One that is not valid.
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
    /// By the number of the client, which `numbers` has for look-up.
    private var names: [String] = []
    private var numbers: [String: UInt32] = [:]
    private var cells: [Cell] = []
    /// In `cells`, by client and shard. For look-up only.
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

    /// One operation, and the bytes that came with it. Precondition here and below: the ticket is valid.
    /// Without `time`, the cost is estimated from the kind and size of the operation.
    mutating func count(
        isWrite: Bool, bytes: Int, time: NodeTime? = nil, of shard: ShardID, by ticket: Ticket
    ) {
        guard let client = ticket.client else { return }
        let index = cellIndex(client, shard)
        if isWrite { cells[index].writes += 1 } else { cells[index].reads += 1 }
        cells[index].bytes += UInt64(bytes)
        cells[index].time += time ?? NodeTime(isWrite: isWrite, bytes: bytes)
    }

    /// What an operation has returned, or has cost its node.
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

    /// Ends the round: the clients that took up most, those first.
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
