import KVBase
import NodeCore
import Testing

@Suite struct ClusterCopyLimitTests {
    @Test func theLowerLimitAppliesAndTheNewestControllerDecides() {
        var limit = ClusterCopyLimit()
        #expect(limit.combined(withNodeLimit: IOBudget.unlimited) == IOBudget.unlimited)
        limit.receive(8_000, term: Term(2))
        #expect(limit.combined(withNodeLimit: 9_000) == 8_000)
        #expect(limit.combined(withNodeLimit: 7_000) == 7_000)
        limit.receive(nil, term: Term(1))
        #expect(limit.combined(withNodeLimit: 9_000) == 8_000)
        limit.receive(nil, term: Term(2))
        #expect(limit.combined(withNodeLimit: 9_000) == 9_000)
    }
}
