// Users share the limit on tables.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct TableBudgetTests {
    private let bench: ControllerBench

    init() throws {
        bench = try ControllerBench.threeNodes { $0.tablesMax = 12 }
    }

    /// Returns how many of `count` new tables are accepted.
    private func create(_ count: Int, _ name: String? = nil, as user: String?) -> Int {
        (0..<count).count { _ in
            let number = bench.controller.tables.total
            let request = TableRequest.create(
                name: name ?? "t\(number)", partitioning: .range, engine: .lsm, replicas: nil,
                splitPoints: [], ifMissing: false)
            let effects = bench.step(
                .tableRequest(RequestID(UInt64(number + 1)), request, user: user))
            return effects.answers.first??.code != .tooLarge
        }
    }

    @Test(arguments: [false, true]) func aUserWithAllTablesLeavesRoomForOthers(holdsStores: Bool) {
        bench.holdsStores = holdsStores
        #expect(create(13, as: "greedy") == 12)
        let budget = TableBudget(bench.controller.records)
        #expect(budget.admitsConversion(for: "shop") && !budget.admitsConversion(for: "greedy"))
        #expect(create(4, as: "shop") == 3 && create(1, as: nil) == 1)
        #expect(create(1, "_db3", as: "greedy") == 1 && create(1, as: "greedy") == 0)
        #expect(TableBudget(bench.controller.records).admitsRestore)
    }

    @Test func theDefaultUserAndOperatorsAreOneUser() {
        #expect(create(12, as: "default") == 12 && create(1, as: nil) == 0)
        #expect(bench.controller.tables.records.elements.allSatisfy { $0.creator == 0 })
    }
}
