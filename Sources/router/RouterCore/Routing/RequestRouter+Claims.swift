// Names that are claimed by tables which the map does not have.
//
// Such a table is newer than the map, or it was dropped and the group that owns the name has not heard of that yet.
// A controller can tell, and does so only when no group serves the table any more to routers with an older map: that a
// table has left this router's map is not enough. What is to be done to the name waits for that; then it says that the table
// is gone.

import KVBase
import ShardCore
import ValueCore

extension RequestRouter {
    /// What a claimed name is.
    enum Claimant: Equatable, Sendable {
        /// The claim belongs to a table that exists or is being created.
        case table
        /// Free: the table was dropped.
        case gone
        /// To be told with `settle`, once a controller was asked for the map.
        case unknown
    }

    /// Gone tables that are remembered. Those that are forgotten are asked about again.
    private static let goneTablesMax = 1_024

    func claimant(_ table: TableID) -> Claimant {
        // It is in the map before it claims its name.
        if let known = map.tables[table] { return known.state == .dropping ? .gone : .table }
        return goneTables.contains(table) ? .gone : .unknown
    }

    /// A controller was asked about `table`. `isMapConfirmed`: the map is at least as new as the question.
    mutating func settle(
        _ table: TableID, isMapConfirmed: Bool, now: Instant, into effects: inout RouterEffects
    ) {
        askedTables.remove(table)
        if isMapConfirmed, map.tables[table] == nil {
            if goneTables.count > Self.goneTablesMax { goneTables = [] }
            // Numbers of tables are never used again.
            goneTables.insert(table)
        }
        retryHeld(now: now, isWorldChanged: true, into: &effects)
    }

    mutating func rememberFormerNames(_ tables: [Table]) {
        if !tables.isEmpty, formerNames.count > Self.goneTablesMax { formerNames = [:] }
        for table in tables { formerNames[table.id] = table.name }
    }

    /// Returns the name of a table that has recently left the map.
    func formerName(of table: TableID) -> Bytes? {
        formerNames[table].map { Bytes($0.utf8) }
    }

    /// Holds an update that was refused since `table` claims the name. False: it is that table's,
    /// and the client hears of it. So does one whose transaction wants an inline hash that `table`
    /// was made of.
    ///
    /// Also a read that found the claim, when an update in front of it is under way. That one will be refused, though
    /// a node answers it later: it answers the reads between the writes of an entry before those.
    mutating func contest(
        _ table: TableID, _ index: UInt32, now: Instant, into effects: inout RouterEffects
    ) -> Bool {
        let code = operations[Int(index)].code
        if code == .look {
            guard claimant(table) != .table, followsWrite(index) else { return false }
            hold(index, .behindHeld, retryAt: .origin, now: now)
            return true
        }
        guard code == .updateName else { return false }
        switch claimant(table) {
        case .table: return false
        case .gone:
            hold(index, .staleEpoch, retryAt: now, now: now)
            disown(table, index)
        case .unknown:
            hold(index, .staleEpoch, now: now)
            if askedTables.insert(table).inserted { effects.unknownTables.append(table) }
        }
        return true
    }

    /// Has a held update say that `table` is gone.
    private mutating func disown(_ table: TableID, _ index: UInt32) {
        let renewed = withBytes(of: index) { bytes -> Bytes? in
            var reader = ByteReader(bytes)
            guard let encoding = try? OperationEncoding(from: &reader),
                var update = try? RecordUpdate(encoding.value)
            else { return nil }
            update.gone = table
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
        pendingBytes += renewed.count - Int(operations[Int(index)].count)
        operations[Int(index)].count = UInt32(renewed.count)
        leaveBatch(operations[Int(index)].batch)
        keep(ByteWriter(continuing: renewed), for: index)
    }
}
