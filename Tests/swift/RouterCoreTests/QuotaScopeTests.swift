// Which quotas a command must pass, and which a transaction is charged to.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct QuotaScopeTests {
    /// Of commands with at most one key each, in a cluster with the table `events`.
    private func subjects(_ keys: String?...) -> [String] {
        let map = NameTests().map(["events"])
        var scope = QuotaScope(user: "shop")
        for key in keys {
            Bytes((key ?? "").utf8).withUnsafeBytes {
                scope.add(keys: key == nil ? [] : [$0], in: map)
            }
        }
        return scope.subjects.map(\.description)
    }

    @Test func aCommandPassesItsUserAndEveryTableThatItMayUse() {
        #expect(subjects().isEmpty)
        #expect(subjects("events") == ["user shop", "table events"])
        #expect(subjects("dropped") == ["user shop", "table dropped", "table _keys"])
        #expect(subjects(nil) == ["user shop", "table _keys"])
        #expect(subjects("a b", "events", "_x") == ["user shop", "table _keys", "table events"])
    }

    @Test func aTransactionThatIsSentAgainIsChargedOnce() {
        var charges = TransactionCharges()
        charges.add(bytes: 5, table: TableID(1))
        #expect(charges.takeRequests().map(\.charge) == [.request(bytes: 5)])
        charges.beginPlan()
        charges.add(bytes: 5, table: TableID(2))
        #expect(charges.takeRequests().isEmpty)
        let responses = charges.responses(sizes: [9])
        #expect(responses.map(\.charge) == [.response(bytes: 9)])
        #expect(responses.map(\.table) == [TableID(2)])
    }
}
