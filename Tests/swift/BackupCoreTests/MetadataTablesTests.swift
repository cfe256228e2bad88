// The more recent of catalog and metadata names the tables.

import BackupCore
import KVBase
import ShardCore
import Testing

@Suite struct MetadataTablesTests {
    private static func table(_ id: UInt32, _ name: String, _ state: Table.State = .active) -> Table
    {
        Table(
            id: TableID(id), name: name, partitioning: .range, engine: .lsm, replicas: 5,
            state: state)
    }

    /// The catalog has `a` from the start, and `b` from time 200.
    private func adopting(
        _ tables: [Table], next: UInt32, asOf: UInt64, at: UInt64? = nil
    ) -> [Table] {
        var archive = Archive()
        _ = archive.recordTables([a], at: Sequencer(endOf: 100))
        _ = archive.recordTables([a, b], at: Sequencer(endOf: 200))
        let recoveryPoint = at.map { Sequencer(endOf: $0) }
        archive.adopt(
            MetadataTables(tables, nextID: TableID(next), asOf: Sequencer(endOf: asOf)),
            at: recoveryPoint)
        return archive.tables(at: recoveryPoint)
    }

    private let a = table(1, "a")
    private let b = table(2, "b")

    @Test func newerMetadataAddsRenamesAndDrops() {
        let swapped = [Self.table(1, "b"), Self.table(2, "a")]
        #expect(adopting(swapped, next: 3, asOf: 300) == swapped)
        let recreated = [b, Self.table(3, "a")]
        #expect(adopting(recreated, next: 4, asOf: 300) == recreated)
    }

    @Test func olderMetadataChangesNothing() {
        #expect(adopting([Self.table(1, "former")], next: 2, asOf: 150) == [a, b])
    }

    @Test func aSkewedClockDropsNoTable() {
        #expect(adopting([a], next: 2, asOf: 300) == [a, b])
    }

    @Test func changesAfterTheRecoveryPointDoNotCount() {
        #expect(adopting([Self.table(3, "c")], next: 4, asOf: 300, at: 250) == [a, b])
    }

    @Test(arguments: [Table.State.restoring, .creating, .dropping])
    func tablesThatClientsCouldNotUseAreOmitted(state: Table.State) {
        #expect(adopting([a, b, Self.table(3, "c", state)], next: 4, asOf: 300) == [a, b])
    }
}
