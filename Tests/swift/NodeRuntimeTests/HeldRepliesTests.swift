import KVBase
import Testing

@testable import NodeRuntime

@Suite struct HeldRepliesTests {
    private let start = Instant.origin

    @Test func ownRepliesOutlastTheirCommitAndThenFreeTheBudget() {
        let memory = NodeMemory(claimBytesMax: 2)
        var held = HeldReplies(memory)
        var isCommitting = true
        held.hold([[1], [2]], as: 7, for: 1, at: start) { isCommitting }
        let late = start + HeldReplies.lifetime * 2
        held.expire(at: late)
        held.didApply([1], index: 0, of: 7, at: late)
        #expect(held.piece(1, of: 7, at: late) == [2])
        #expect(held.piece(2, of: 7, at: late) == [])
        let hasEvicted = held.evictCopy()
        #expect(memory.claimedBytes == 2 && !hasEvicted)
        isCommitting = false
        held.expire(at: late + HeldReplies.lifetime * 2)
        #expect(memory.claimedBytes == 0)
    }

    @Test func copiesHaveNoGapsAndTheOldestMakesRoom() {
        var held = HeldReplies(NodeMemory(claimBytesMax: 3))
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
        held.didApply([4, 4], index: 1, of: 3, at: later)
        #expect(held.piece(0, of: 3, at: later) == [])
    }
}
