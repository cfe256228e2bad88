import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

/// Counts the requests of each database, and those among them that a sharded database would refuse.
struct ShardingSurvey {
    /// The number of requests, indexed by database number.
    private var requests = [UInt64](repeating: 0, count: DatabaseID.count)
    private var refusals = [[String: UInt64]](repeating: [:], count: DatabaseID.count)

    /// Counts a command that is about to run, or for EXEC its transaction. Call once, however often it is deferred.
    @inline(__always)
    mutating func count(
        _ command: ParsedCommand, _ id: CommandID, in keyspace: Keyspace,
        _ transaction: ClientTransaction
    ) {
        let isExec = id.traits.handler == .transaction && transaction.isOpen
        // `KV.` commands are the traffic of tables.
        guard isExec || id.traits.usesRecords && id.traits.target != .records else { return }
        requests[Int(keyspace.database.number)] += 1
        if isExec {
            if !Self.fitsOneSlot(transaction) { countRefusal("multi", in: keyspace.database) }
        } else if id.needsOneSlot {
            var slot: UInt16?
            guard !Self.keys(of: command, id, share: &slot) else { return }
            countRefusal(id.definition.spec.name, in: keyspace.database)
        }
    }

    /// Counts a refusal for each script that a leader has found would fail in a sharded database. The scripts have been
    /// counted as requests already.
    mutating func count(_ obstacles: [ShardingObstacle], in database: DatabaseID) {
        for obstacle in obstacles {
            switch obstacle {
            case .undeclaredKey: countRefusal("script:undeclared-key", in: database)
            case .keyspaceCommand: countRefusal("script:keyspace", in: database)
            }
        }
    }

    /// Returns and resets the counts of each unsharded database. An idle one is included, to show that it was observed.
    mutating func takeReports(_ map: ClusterMap) -> [ShardingReport] {
        defer { self = ShardingSurvey() }
        return DatabaseID.all.compactMap { database in
            guard let table = map.table(of: database)?.table, !table.partitioning.usesSlots else {
                return nil
            }
            let index = Int(database.number)
            return ShardingReport(
                database: database, table: table.id, requests: requests[index],
                refusals: refusals[index])
        }
    }

    private mutating func countRefusal(_ name: String, in database: DatabaseID) {
        refusals[Int(database.number)][name, default: 0] += 1
    }

    private static func fitsOneSlot(_ transaction: ClientTransaction) -> Bool {
        var slot: UInt16?
        var fits = transaction.watched.allSatisfy { watched in
            watched.name.withUnsafeBytes { key($0, shares: &slot) }
        }
        CommandReader.read(transaction.commands) { command in
            guard fits, let id = CommandTable.find(command), id.traits.usesRecords else { return }
            fits = !id.coversDatabase && keys(of: command, id, share: &slot)
        }
        return fits
    }

    /// Returns whether all keys of the command are in the hash slot `slot`. If `slot` is nil, the first key sets it.
    private static func keys(of command: ParsedCommand, _ id: CommandID, share slot: inout UInt16?)
        -> Bool
    {
        id.definition.spec.allKeys(of: command) { key($0, shares: &slot) }
    }

    private static func key(_ key: UnsafeRawBufferPointer, shares slot: inout UInt16?) -> Bool {
        let own = HashSlot.of(key)
        slot = slot ?? own
        return slot == own
    }
}

extension CommandID {
    /// Whether the command may name several keys that must share a hash slot, because it is not split by key outside a
    /// transaction.
    fileprivate var needsOneSlot: Bool {
        !traits.isMultiKey
            && (definition.spec.lastKeyPosition != nil || definition.spec.findKeys != nil)
    }

    /// Whether the command uses all keys or the stored scripts, which a transaction in a sharded database cannot.
    fileprivate var coversDatabase: Bool {
        switch program {
        case .scriptLoad, .scriptExists, .scriptFlush: true
        default: definition.spec.access == .allNames
        }
    }
}
