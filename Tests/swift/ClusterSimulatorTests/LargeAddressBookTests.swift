// A node restarts with the saved names of as many tables as a cluster can have.

import KVBase
import ReplicatedLog
import ShardCore
import Testing

@testable import ClusterSimulator
@testable import NodeRuntime

@Suite struct LargeAddressBookTests {
    /// The test writes the file itself, because creating so many tables would take too long.
    @Test func aNodeStartsWithTheMostTablesAndTheLongestNames() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let node = cluster.nodes[0]
        var book = AddressBook()
        book.nodes = node.server?.context.cluster.nodes ?? []
        book.tables = (1...Table.countMax).map { longNamedTable($0) }
        var writer = ByteWriter()
        book.encode(into: &writer)
        let content = writer.take()
        let byteCount = content.count
        try #require(byteCount > DurableFile.bytesMax)

        node.crash()
        try DurableFile.replace(
            "\(node.disks[0].path)/peers", with: content, bytesMax: AddressBook.bytesMax)
        node.start()
        if let failure = cluster.recorder.failure { throw failure }
        // No time has passed, so no cluster map has replaced what the node read.
        let tableCount = node.server?.context.cluster.book.tables.count
        #expect(tableCount == Table.countMax)
        try cluster.waitUntilSettled()
    }

    private func longNamedTable(_ number: Int) -> Table {
        let digits = String(number)
        let padding = String(repeating: "t", count: Limits.tableNameBytesMax - digits.count)
        return Table(
            id: TableID(UInt32(number)), name: padding + digits, partitioning: .range,
            engine: .lsm, replicas: 3, state: .active)
    }
}
