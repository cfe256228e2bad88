// Handles claims (records that reserve a key as a table's name) of tables that the map does not have.
//
// Such a table is newer than the map, or it was dropped and its claim is not released yet. Leaving this router's map
// does not prove a drop complete, since groups may still serve the table to routers with an older map. So an operation
// on the key waits until a controller confirms the drop, and is then resent with a flag to ignore the claim.

import KVBase
import SecurityCore
import ShardCore
import ValueCore

extension RequestRouter {
    /// The state of a table whose claim, the record that reserves its name, was found under a key.
    enum Claimant: Equatable, Sendable {
        /// The table exists or is being created.
        case table
        /// The table was dropped, so the key counts as unused.
        case gone
        /// The map lacks the table. The user of `RequestRouter` must ask a controller about it, and then call `settle`.
        case unknown
    }

    /// The number of dropped tables that the router remembers; above it, all are forgotten. A controller is asked again
    /// about a forgotten table.
    private static let goneTablesMax = 1_024

    func claimant(_ table: TableID) -> Claimant {
        // It is in the map before it claims its name.
        if let known = map.tables[table] { return known.state == .dropping ? .gone : .table }
        return goneTables.contains(table) ? .gone : .unknown
    }

    /// Handles the end of a request to a controller about `table`, and retries held operations. If `isMapConfirmed`,
    /// the map is at least as new as that request, so a table that it lacks is recorded as dropped.
    mutating func settle(
        _ table: TableID, isMapConfirmed: Bool, now: Instant, into effects: inout RouterEffects
    ) {
        askedTables.remove(table)
        if isMapConfirmed, map.tables[table] == nil {
            if goneTables.count > Self.goneTablesMax { goneTables = [] }
            // Numbers of tables are never used again.
            goneTables.insert(table)
        }
        retryHeld(now: now, routesChanged: true, into: &effects)
    }

    mutating func rememberFormerNames(_ tables: [Table]) {
        if !tables.isEmpty, formerNames.count > Self.goneTablesMax { formerNames = [:] }
        for table in tables { formerNames[table.id] = table.name }
    }

    /// Returns the name of a table that has recently left the map; nil if the router does not remember such a table.
    func formerName(of table: TableID) -> Bytes? {
        formerNames[table].map { Bytes($0.utf8) }
    }

    /// Handles a response that says that the key of the operation at `index` is reserved as the name of `table`. If the
    /// table was dropped or is not in the map, holds an update for a retry and returns true. Returns false if the
    /// client must get the response instead.
    ///
    /// A read is held too if an earlier update of the key is in flight. That update will be refused, but its response
    /// comes later, because a node answers the reads of a log entry before its writes.
    mutating func holdIfClaimed(
        _ table: TableID, _ index: UInt32, now: Instant, into effects: inout RouterEffects
    ) -> Bool {
        let code = operations[Int(index)].code
        if code == .readRecord {
            guard claimant(table) != .table, followsWrite(index) else { return false }
            hold(index, .behindHeld, retryAt: .origin, now: now)
            return true
        }
        guard code == .updateKey else { return false }
        switch claimant(table) {
        case .table: return false
        case .gone:
            hold(index, .staleEpoch, retryAt: now, now: now)
            ignoreClaim(table, index)
        case .unknown:
            hold(index, .staleEpoch, now: now)
            if askedTables.insert(table).inserted { effects.unknownTables.append(table) }
        }
        return true
    }

    /// Rewrites the held update at `index`, so that the node ignores the record that still reserves its key as the name
    /// of the dropped `table`.
    private mutating func ignoreClaim(_ table: TableID, _ index: UInt32) {
        let renewed = withBytes(of: index) { bytes -> Bytes? in
            var reader = ByteReader(bytes)
            guard let encoding = try? OperationEncoding(from: &reader),
                var update = try? RecordUpdate(encoding.value)
            else { return nil }
            update.droppedTable = table
            var value = ByteWriter(reserving: encoding.value.count + 4)
            update.encode(into: &value)
            var writer = ByteWriter(reserving: bytes.count + 4)
            value.bytes.withUnsafeBytes {
                writer.writeOperationEncoding(
                    group: encoding.group, shard: encoding.shard, epoch: encoding.epoch,
                    code: encoding.code,
                    flags: encoding.flags, number: encoding.number,
                    expected: encoding.flags.contains(.conditional) ? encoding.expected : nil,
                    key: encoding.key, value: $0)
            }
            return writer.take()
        }
        guard let renewed else {
            preconditionFailure("protocol error: cannot decode the update request")
        }
        pendingBytesByUser.add(
            renewed.count - Int(operations[Int(index)].count), to: operations[Int(index)].user)
        operations[Int(index)].count = UInt32(renewed.count)
        leaveBatch(operations[Int(index)].batch)
        keep(ByteWriter(continuing: renewed), for: index)
    }
}
