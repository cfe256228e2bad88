// FLUSHDB: one logged command per shard (docs/internals/databases.md).

import KVBase
import ShardCore

/// Runs FLUSHDB requests. A flush must keep the keys in `_keys` that reserve table names (claims). The controller sends
/// the flushes because it also sends all claims: a flush lists every table that may have claimed its name, and later
/// claims reach the leader after the flush.
///
/// Nothing is stored, and a command whose outcome is unknown is never repeated, since that could delete newer writes.
struct DatabaseFlushes: Sendable {
    /// Whether a shard can be flushed now.
    enum Readiness {
        case ready(leader: NodeID, NodeCommand.Action)
        case moving, leaderless
        /// The shard was split, merged or dropped.
        case replaced
    }

    private struct Flush {
        let request: RequestID
        let table: TableID
        let deadline: Instant
        var unsent: [Shard]
        /// The shards whose flush command is in flight, by command ID. The order does not matter.
        var sent: [UInt64: Shard] = [:]
        var hasDeleted = false
        var hasWaitedForMove = false
        /// The error to respond with if the flush fails before it can have deleted anything.
        var obstacle = DatabaseFlushes.unavailable

        var mayHaveDeleted: Bool { hasDeleted || !sent.isEmpty }
        var failure: DatabaseError { mayHaveDeleted ? DatabaseFlushes.interrupted : obstacle }
    }

    /// How long a flush may take. It is below the routers' default request timeout, so that a router gets the error
    /// that says that nothing was deleted.
    private static let timeout = Nanoseconds.seconds(4)
    private static let countMax = 1_024

    private static let moving = DatabaseError(
        .refused,
        "a shard of the database is being moved, split or merged (see kvctl ops list); its keys were not deleted"
    )
    private static let unavailable = DatabaseError(
        .deadlineExceeded, "a group of the database is unavailable; its keys were not deleted")
    private static let interrupted = DatabaseError(
        .unknownOutcome, "the flush was interrupted; some or all keys may have been deleted")

    /// The pending flushes, in order of arrival. Only the first flush of each table runs, which bounds the size of the
    /// commands sent at once.
    private var flushes: [Flush] = []
    /// Whether the flushes should be advanced at once, without waiting for the next tick.
    private(set) var isDue = false

    mutating func begin(
        _ request: RequestID, of table: TableID, _ shards: [Shard], now: Instant,
        _ outbox: inout Outbox
    ) {
        guard flushes.count < Self.countMax else {
            return outbox.respond(
                request, DatabaseError(.overloaded, "too many flushes are in progress"))
        }
        flushes.append(
            Flush(request: request, table: table, deadline: now + Self.timeout, unsent: shards))
        isDue = true
    }

    /// The oldest flush of each table, which is the one that runs, with the shards that it has yet to send.
    var waiting: [(request: RequestID, shards: [Shard])] {
        var tables: Set<TableID> = []
        return flushes.filter { tables.insert($0.table).inserted }.map { ($0.request, $0.unsent) }
    }

    /// Sends the flush commands for all of the request's unsent shards, or for none if any shard is not ready, so that
    /// a known obstacle leaves the database unchanged. Fails the request if a shard was split, merged or dropped, or if
    /// it had to wait for a move before deleting anything. `shards` has the readiness of each unsent shard, in the
    /// order of `waiting`.
    mutating func advance(_ request: RequestID, _ shards: [Readiness], _ outbox: inout Outbox) {
        guard let index = flushes.firstIndex(where: { $0.request == request }) else { return }
        var commands: [(leader: NodeID, action: NodeCommand.Action)] = []
        for readiness in shards {
            switch readiness {
            case .ready(let leader, let action): commands.append((leader, action))
            case .moving: return recordWait(forMove: true, of: flushes[index].table)
            case .leaderless: return recordWait(forMove: false, of: flushes[index].table)
            case .replaced:
                recordWait(forMove: true, of: flushes[index].table)
                return end(index, flushes[index].failure, &outbox)
            }
        }
        // Only the router knows whether the client still waits and still has the permission, so it must ask again.
        if flushes[index].hasWaitedForMove, !flushes[index].mayHaveDeleted {
            return end(index, Self.moving, &outbox)
        }
        for (shard, command) in zip(exchange(&flushes[index].unsent, with: []), commands) {
            flushes[index].sent[outbox.command(command.leader, command.action, .flush)] = shard
        }
    }

    mutating func observe(_ outcome: CommandOutcome, _ outbox: inout Outbox) {
        guard let index = flushes.firstIndex(where: { $0.sent[outcome.id] != nil }),
            let shard = flushes[index].sent.removeValue(forKey: outcome.id)
        else { return }
        switch outcome.error?.code {
        case nil:
            flushes[index].hasDeleted = true
            if flushes[index].sent.isEmpty, flushes[index].unsent.isEmpty {
                end(index, nil, &outbox)
            }
        case .unknownOutcome: end(index, Self.interrupted, &outbox)
        default: flushes[index].unsent.append(shard)
        }
    }

    /// Fails the flushes whose deadline has passed. Call this before each round of `advance`.
    mutating func expire(now: Instant, _ outbox: inout Outbox) {
        while let first = flushes.first, first.deadline <= now { end(0, first.failure, &outbox) }
        isDue = false
    }

    /// Fails the pending flushes because the controller resigns with `error`.
    mutating func abandon(_ error: DatabaseError, _ outbox: inout Outbox) {
        while let first = flushes.first {
            end(0, first.mayHaveDeleted ? Self.interrupted : error, &outbox)
        }
    }

    private mutating func recordWait(forMove: Bool, of table: TableID) {
        for index in flushes.indices where flushes[index].table == table {
            flushes[index].obstacle = forMove ? Self.moving : Self.unavailable
            if forMove { flushes[index].hasWaitedForMove = true }
        }
    }

    private mutating func end(_ index: Int, _ error: DatabaseError?, _ outbox: inout Outbox) {
        let flush = flushes.remove(at: index)
        for command in flush.sent.keys { outbox.forget(command) }
        outbox.respond(flush.request, error)
        isDue = !flushes.isEmpty
    }
}

extension DatabaseFlushes.Readiness {
    /// Determines whether a shard can be flushed now, and builds its flush command if so. `claims` are the keys that
    /// reserve table names, which the flush must keep; see `Tables.claimedNames`.
    init(of planned: Shard, claims: [Bytes], in cluster: ClusterRecords) {
        guard let shard = cluster.shards[planned.id], shard.range == planned.range,
            cluster.tables.isActive(shard.table)
        else {
            self = .replaced
            return
        }
        if cluster.operations.working(on: shard.id)?.hasBegun == true {
            self = .moving
        } else if let leader = cluster.serving(shard.group), let group = cluster.groups[shard.group]
        {
            let command = ShardCommand.flush(
                shard.id, shard.epoch, term: group.leader.term,
                keeping: claims.filter { shard.range.contains($0) })
            self = .ready(leader: leader, .shard(shard.group, command))
        } else {
            self = .leaderless
        }
    }
}

extension DatabaseFlushes {
    mutating func advanceAll(_ cluster: ClusterRecords, _ outbox: inout Outbox) {
        expire(now: cluster.now, &outbox)
        for (request, waiting) in self.waiting {
            guard let table = waiting.first?.table else { continue }
            let claims = cluster.tables.claimedNames(in: table)
            let readiness = waiting.map {
                DatabaseFlushes.Readiness(of: $0, claims: claims, in: cluster)
            }
            advance(request, readiness, &outbox)
        }
    }
}
