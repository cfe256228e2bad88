// The stored state of an operation that exchanges the names of two tables.

import KVBase
import ShardCore

public struct SwapRecord: Hashable, Sendable {
    /// The two tables as they were before the swap.
    public let first: Table
    public let second: Table
    /// The epoch to which the swap raises all shards of both tables. Quorum tables raise placement epochs instead.
    let epoch: Epoch

    var ids: [TableID] { [first.id, second.id] }

    func includes(_ table: TableID) -> Bool { table == first.id || table == second.id }

    /// Returns the two tables with their names exchanged, as renamed at `time`, in milliseconds since 1970.
    /// `isWithPartners` says whether a table shares one group with the rest of its colocated set, or is being moved
    /// there. If so, the table that takes its name is marked to be moved to that group.
    func exchanged(at time: UInt64, isWithPartners: (TableID) -> Bool) -> [Table] {
        [(first, second), (second, first)].map { own, other in
            var table = own
            table.name = other.name
            // This flag grants a permission, and permissions belong to names.
            table.isConvertedHash = other.isConvertedHash
            // These options belong to the application, which keeps using the name.
            (table.colocation, table.transactionScope) = (other.colocation, other.transactionScope)
            if table.colocation?.isDeclared == true { table.colocation?.awaitsReunion = true }
            if isWithPartners(other.id) {
                table.colocation?.awaitsReunion = true
                table.colocation?.isDisplaced = true
            }
            table.renamedAt = max(time, first.renamedAt + 1, second.renamedAt + 1)
            return table
        }
    }

    /// Returns whether the swap has happened, that is, whether each of the two tables has the other's name in `tables`.
    func isInEffect(in tables: Tables) -> Bool {
        tables.id(named: first.name) == second.id && tables.id(named: second.name) == first.id
    }

    /// The `kvctl` command line that swaps the two tables, or swaps them back.
    public var command: String {
        Shell.kvctl("table swap", first.name, second.name)
    }
}

extension SwapRecord {
    func encode(into writer: inout ByteWriter) {
        first.encode(into: &writer)
        second.encode(into: &writer)
        writer.write(epoch)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        first = try Table(from: &reader)
        second = try Table(from: &reader)
        epoch = try reader.read()
    }
}
