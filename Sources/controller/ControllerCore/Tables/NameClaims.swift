import KVBase
import ShardCore
import ValueCore

/// Builds the commands with which tables claim their names in `_keys`.
///
/// A name belongs to a table or to a value, never to both, and the group that holds its record in `_keys` decides.
/// A table therefore claims its name there before it appears, and releases it when it is gone. `_keys` itself
/// appears once the names of all other tables are claimed; until then there are no values.
enum NameClaims {
    /// Returns the commands that reserve the names of the given existing tables in `_keys` again. Skips a table if the
    /// group that holds its name has no serving leader.
    static func claims(for named: [Table], _ cluster: ClusterRecords) -> [NameClaim] {
        let homes = homes(cluster)
        return named.compactMap { table in
            guard let home = homes.first(where: { $0.holds(name: table.name) }),
                let leader = cluster.serving(home.group)
            else { return nil }
            let claim = operation(.claim(table.id, into: .none), on: table.name, in: home, cluster)
            return NameClaim(table: table.id, leader: leader, command: .write(claim))
        }
    }

    /// Returns the shards of `_keys`, which hold the claims of table names. This scans all shards.
    static func homes(_ cluster: ClusterRecords) -> [Shard] {
        guard let table = cluster.tables.id(named: Table.keyspace) else { return [] }
        return cluster.shards.elements.filter { $0.table == table }
    }

    static func homeShard(of name: String, _ cluster: ClusterRecords) -> Shard? {
        homes(cluster).first { $0.holds(name: name) }
    }

    /// Removes a dropped table from the list of table names that `_keys` must reserve while it is being created.
    /// Otherwise a new table might reserve the same name first, and the reservation for the dropped table would be
    /// blocked forever.
    static func stopClaiming(_ table: TableID, _ cluster: inout ClusterRecords) {
        guard let names = cluster.tables.id(named: Table.keyspace) else { return }
        cluster.tables.update(names) { $0.names.removeAll { $0.table == table } }
    }

    static func operation(
        _ action: RecordUpdate.Action, on name: String, in home: Shard, _ cluster: ClusterRecords
    ) -> Bytes {
        var update = ByteWriter()
        var stale = TableID.none
        if case .claim(let table, _) = action {
            stale = cluster.tables.claims.holder(ofNameOf: table)
        }
        RecordUpdate(action, gone: stale).encode(into: &update)
        var flags: OperationFlags = []
        if case .claim(_, into: let shard) = action, shard != .none {
            flags = .keepsSequencer
        }
        var writer = ByteWriter()
        Bytes(name.utf8).withUnsafeBytes { key in
            update.bytes.withUnsafeBytes {
                writer.writeOperation(
                    group: home.group, shard: home.id, epoch: home.epoch, code: .updateKey,
                    flags: flags, key: key, value: $0)
            }
        }
        return writer.take()
    }
}

extension Shard {
    /// Returns whether this shard of `_keys` covers the key that equals the table name `name`.
    func holds(name: String) -> Bool { range.contains(Bytes(name.utf8)) }
}
