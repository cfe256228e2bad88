import KVBase
import Testing

@testable import NodeCore

@Suite struct ReadAheadBudgetTests {
    private func admitted(_ parts: [Bytes]...) -> [Bool] {
        var budget = ReadAheadBudget(keys: 3)
        return parts.map { budget.admit(keys: $0.count, bytes: $0.joined().count) }
    }

    @Test func whatReadsNothingCountsToo() {
        #expect(admitted([], [[1]], [], []) == [true, true, true, false])
    }

    @Test func whatIsLargeHasARoundOfItsOwn() {
        let long = Bytes(repeating: 0, count: 4 * ReadAheadBudget.keyBytes)
        for large: [Bytes] in [[[1], [2], [3], [4]], [long]] {
            #expect(admitted(large, [[1]]) == [true, false])
            #expect(admitted([[1]], large, [[1]]) == [true, false, false])
        }
    }
}
