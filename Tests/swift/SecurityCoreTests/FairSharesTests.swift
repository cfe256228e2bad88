// Who gets what of a shared budget.

import SecurityCore
import Testing

@Suite struct FairSharesTests {
    private var shares = FairShares<String>()

    /// Adds one unit at a time to a budget of 1,000, and returns how many were admitted.
    private mutating func fill(_ user: String) -> Int {
        while shares.admits(1, for: user, limit: 1_000) { shares.add(1, to: user) }
        return shares[user]
    }

    @Test mutating func oneUserGetsExactlyTheLimit() {
        #expect(!shares.admits(1_001, for: "a", limit: 1_000))
        #expect(fill("a") == 1_000)
        #expect(!shares.exceedsShare("a", limit: 1_000))
    }

    @Test mutating func eachFurtherUserLeavesPartOfTheReserve() {
        #expect(["c", "a", "d", "b"].map { fill($0) } == [1_000, 250, 125, 63])
        #expect(shares.admits(10, for: "e", limit: 1_000))
        for number in 0..<100 { _ = fill("user \(number)") }
        #expect(shares.total == 1_500)
    }

    @Test mutating func sharesBecomeEqualAsTheBudgetTurnsOver() {
        _ = fill("a")
        for _ in 0..<1_000 {
            for user in ["a", "b"] {
                if shares[user] > 0 { shares.add(-1, to: user) }
                _ = fill(user)
            }
        }
        #expect(shares["a"] == 500 && shares["b"] == 500)
    }

    @Test mutating func onlyAnExhaustedBudgetHasShares() {
        shares.add(900, to: "a")
        shares.add(100, to: "b")
        #expect(!shares.exceedsShare("a", limit: 1_000))
        #expect(
            ["a", "b", "c"].map { shares.exceedsShare($0, limit: 999) } == [true, false, false])
        #expect(shares.exceedsShare("c", adding: 334, limit: 1_000))
    }

    @Test mutating func aUserThatHoldsNothingIsForgotten() {
        for (user, amount) in [("b", 5), ("c", 7), ("a", 5), ("d", 0)] {
            shares.add(amount, to: user)
        }
        #expect(shares.largest == "c")
        shares.add(-7, to: "c")
        #expect(shares.largest == "a" && shares.total == 10 && shares["c"] == 0)
        #expect(!shares.exceedsShare("c", adding: 3, limit: 10))
    }

    @Test mutating func anItemThatSeveralUsersHoldCountsOnce() {
        for user in ["a", "b", "c"] { shares.add(900, to: user) }
        #expect(shares.admits(100, for: "a", limit: 1_000, used: 900))
        #expect(!shares.admits(1, for: "a", limit: 1_000, used: 1_000))
        #expect(shares.admits(250, for: "d", limit: 1_000, used: 1_000))
    }
}
