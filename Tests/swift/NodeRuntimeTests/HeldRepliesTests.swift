import KVBase
import Testing

@testable import NodeRuntime

@Suite struct HeldRepliesTests {
    private let start = Instant.origin

    @Test func aFullBudgetRefusesOnlyTheUserThatFilledIt() throws {
        let budget = PieceBudget(bytesMax: 100)
        var claims = [try budget.claim(100, for: 1)]
        #expect((try? budget.claim(1, for: 1)) == nil)
        claims.append(try budget.claim(30, for: 2))
        claims.removeFirst()
        #expect((try? budget.claim(70, for: 1)) != nil)
        withExtendedLifetime(claims) {}
    }

    @Test func ownRepliesOutlastTheirCommitAndThenFreeTheBudget() throws {
        let budget = PieceBudget(bytesMax: 100)
        var held = HeldReplies(copyBytesMax: 0)
        var isCommitting = true
        held.hold([[1], [2]], as: 7, claim: try budget.claim(100, for: 1), at: start) {
            isCommitting
        }
        let late = start + HeldReplies.lifetime * 2
        held.expire(at: late)
        held.didApply([1], index: 0, of: 7, at: late)
        #expect(held.piece(1, of: 7, at: late) == [2])
        #expect(held.piece(2, of: 7, at: late) == [])
        #expect((try? budget.claim(1, for: 1)) == nil)
        isCommitting = false
        held.expire(at: late + HeldReplies.lifetime * 2)
        #expect((try? budget.claim(100, for: 1)) != nil)
    }

    @Test func copiesHaveNoGapsAndTheOldestMakesRoom() {
        var held = HeldReplies(copyBytesMax: 3)
        held.didApply([9], index: 1, of: 1, at: start)
        held.didApply([1, 1], index: 0, of: 2, at: start)
        held.didApply([9], index: 2, of: 2, at: start)
        #expect(held.piece(0, of: 1, at: start) == [])
        #expect(held.piece(0, of: 2, at: start) == [1, 1])
        #expect(held.piece(1, of: 2, at: start) == [])
        let later = start + .seconds(1)
        held.didApply([3, 3], index: 0, of: 3, at: later)
        #expect(held.piece(0, of: 2, at: later) == [])
        #expect(held.piece(0, of: 3, at: later) == [3, 3])
    }
}
