import KVBase
import SecurityCore
import Testing

@Suite struct MemoryBudgetTests {
    private var budget = MemoryBudget<Int>(bytesMax: 800)

    @Test func aFirstRequestMayHaveAllThatIsAvailable() {
        #expect(budget.admits(800, for: 1) && !budget.admits(801, for: 1))
        #expect(budget.admits(500, for: 1, leaving: 300))
        #expect(!budget.admits(501, for: 1, leaving: 300))
    }

    @Test mutating func theReserveIsForUsersWithinTheirShare() {
        budget.add(690, to: 1)
        budget.add(10, to: 2)
        #expect(!budget.admits(1, for: 1) && !budget.exceedsShare(1))
        #expect(budget.admits(100, for: 2) && !budget.admits(101, for: 2))
        budget.add(1, to: 2)
        #expect(budget.exceedsShare(1) && !budget.exceedsShare(2))
    }

    @Test mutating func whatIsAdmittedNeverExceedsTheBudget() {
        var random = SeededRandom(seed: 1)
        var held: [(user: Int, bytes: Int)] = []
        var refusals = 0
        for _ in 0..<2_000 {
            let (user, bytes) = (Int(random.below(9)), 1 + Int(random.below(300)))
            if budget.admits(bytes, for: user) {
                budget.add(bytes, to: user)
                held.append((user, bytes))
            } else {
                let oldest = held.removeFirst()
                budget.add(-oldest.bytes, to: oldest.user)
                refusals += 1
            }
            #expect(budget.freeBytes >= 0)
        }
        #expect(refusals > 0 && budget.usedBytes == held.reduce(0) { $0 + $1.bytes })
    }

    @Test mutating func aLargeDeclineIsReportedOnce() {
        var reports: [Bool] = []
        for change in [100 << 20, -1 << 20, -99 << 20, 0] {
            budget.add(change, to: 1)
            reports.append(budget.takeDecline())
        }
        #expect(reports == [false, false, true, false])
    }
}
