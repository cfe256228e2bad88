import KVBase
import NodeCore
import Testing

@Suite struct UnconfirmedResponsesTests {
    private var responses = UnconfirmedResponses()

    private mutating func hold(_ bytes: Bytes, token: UInt64, for number: UInt32) {
        guard case .pending(let index) = responses.state(of: number) else {
            Issue.record("confirmation \(number) is not pending")
            return
        }
        let waiter = Waiter(slot: 0, generation: 1, token: token)
        let byteCount = responses.hold(at: index, for: waiter) { $0.writeRaw(bytes) }
        #expect(byteCount == bytes.count)
    }

    @Test mutating func responsesLeaveInOrderWithTheirOwnConfirmation() {
        let (first, second) = (responses.open(for: GroupID(1)), responses.open(for: GroupID(2)))
        hold([1, 2], token: 7, for: first)
        hold([3], token: 8, for: second)
        hold([4], token: 9, for: first)
        let batch = responses.confirm(first)
        #expect(batch?.responses.bytes == [1, 2, 4])
        #expect(batch?.runs.map(\.waiter.token) == [7, 9])
        #expect(batch?.runs.map(\.bytes) == [0..<2, 2..<3])
        #expect(responses.state(of: first) == .confirmed)
        #expect(responses.pendingNumbers(of: GroupID(1)).isEmpty)
        #expect(responses.pendingNumbers(of: GroupID(2)) == [second])
    }

    @Test mutating func aLateResponseSharesTheFateOfItsConfirmation() {
        let (refused, given) = (responses.open(for: GroupID(1)), responses.open(for: GroupID(1)))
        _ = (responses.refuse(refused), responses.confirm(given))
        let repeated = (responses.confirm(refused), responses.refuse(given))
        #expect(repeated.0 == nil && repeated.1 == nil && responses.count == 0)
        #expect(responses.state(of: refused) == .refused)
        #expect(responses.state(of: given) == .confirmed)
    }

    @Test mutating func groupsMayBeRefusedInAnyOrder() {
        let (first, second) = (responses.open(for: GroupID(1)), responses.open(for: GroupID(2)))
        let third = responses.open(for: GroupID(3))
        _ = (responses.refuse(third), responses.confirm(second), responses.refuse(first))
        #expect(responses.state(of: first) == .refused && responses.state(of: third) == .refused)
        #expect(responses.state(of: second) == .confirmed)
    }

    @Test mutating func aForgottenRefusalStaysARefusal() {
        let first = responses.open(for: GroupID(1))
        _ = responses.refuse(first)
        for _ in 0..<10_000 {
            let number = responses.open(for: GroupID(1))
            _ = responses.refuse(number)
        }
        let last = responses.open(for: GroupID(1))
        _ = responses.confirm(last)
        #expect(responses.state(of: first) == .refused)
        #expect(responses.state(of: last) == .confirmed)
    }
}
