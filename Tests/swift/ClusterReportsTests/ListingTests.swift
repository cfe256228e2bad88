// Searching, sorting and paging the list of tables.

import AdminAPI
import ClusterReports
import KVBase
import Testing

@testable import ControllerKit

@Suite struct ListingTests {
    private let cluster = ClusterSimulation.withTables()

    private func names(_ change: (inout API.ListTables) -> Void) throws -> [String] {
        var request = API.ListTables()
        change(&request)
        return try cluster.views().list(request).tables.map(\.name)
    }

    @Test func tablesAreFilteredAndSortedBeforePaging() throws {
        #expect(try names { $0.sort = "name" } == ["carts", "orders"])
        #expect(try names { ($0.sort, $0.offset) = ("name", 1) } == ["orders"])
        #expect(try names { ($0.search, $0.limit) = ("CAR", 1) } == ["carts"])
        #expect(try names { $0.offset = .max } == [])
    }

    @Test func invalidArgumentsAreRefused() {
        #expect(throws: DatabaseError.self) { try names { $0.sort = "colour" } }
        #expect(throws: DatabaseError.self) { try names { $0.limit = -1 } }
    }
}
