// The limits of spilled log entries, on a disk of 1,000 GiB.

import NodeCore
import Testing

struct SpillBudgetTests {
    /// All in GiB.
    private func limit(
        configured: Int = 1_024, used: Int, kept: Int, group: UInt64 = 400, free: UInt64 = 500,
        shortfall: UInt64 = 0
    ) -> Int {
        let budget = SpillBudget(
            configured: configured << 30, used: used << 30, totalBytes: 1_000 << 30,
            freeBytes: free << 30, shortfall: shortfall << 30)
        return budget.limit(kept: kept << 30) { group << 30 } >> 30
    }

    @Test func aGroupKeepsUpToItsSizeButAtLeastOneGibibyte() {
        #expect(limit(used: 1, kept: 1, group: 0) == 1)
        #expect(limit(used: 1, kept: 1, group: 30) == 30)
    }

    @Test func allGroupsShareATenthOfTheDiskOrTheSetting() {
        #expect(limit(used: 90, kept: 20) == 30)
        #expect(limit(used: 105, kept: 20) == 15)
        #expect(limit(configured: 8, used: 5, kept: 2) == 5)
        #expect(limit(configured: 0, used: 5, kept: 2) == 0)
    }

    @Test func filesMakeWayForASnapshotOnlyIfItThenFits() {
        #expect(limit(used: 20, kept: 20, shortfall: 20) == 0)
        #expect(limit(used: 20, kept: 20, shortfall: 21) == 100)
    }

    @Test func everythingIsGivenUpBeforeClientsLackRoom() {
        #expect(limit(used: 20, kept: 20, free: 5) == 23)
        #expect(limit(used: 20, kept: 20, free: 1) == 0)
    }
}
