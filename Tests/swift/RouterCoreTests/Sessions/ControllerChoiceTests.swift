import KVBase
import Testing

@testable import RouterCore

@Suite struct ControllerChoiceTests {
    private var choice = ControllerChoice(count: 3)

    @Test mutating func rotatesOverConnectedControllers() {
        #expect(choice.target == nil && !choice.hasCandidate)
        choice.didConnect(2)
        choice.didConnect(1)
        for expected in [2, 1, 2] {
            #expect(choice.target == expected)
            choice.preferNext()
        }
    }

    @Test mutating func followsTheActiveController() {
        for index in 0..<3 { choice.didConnect(index) }
        let changes = [
            choice.didClaimActive(1, term: Term(4)), choice.didClaimActive(1, term: Term(4)),
        ]
        #expect(changes == [true, false])
        choice.didStandBy(0)
        #expect(choice.active == 1 && choice.target == 1)
        choice.didStandBy(1)
        #expect(choice.active == nil && choice.target == 2)
        _ = choice.didClaimActive(0, term: nil)
        #expect(choice.active == 0 && choice.target == 0)
    }

    @Test mutating func neverAsksAControllerOfAnEarlierTerm() {
        for index in 0..<2 { choice.didConnect(index) }
        _ = choice.didClaimActive(1, term: Term(4))
        _ = choice.didClaimActive(0, term: Term(3))
        #expect(choice.active == 1)
        choice.didDisconnect(1)
        choice.preferNext()
        #expect(choice.active == nil && choice.target == nil && !choice.hasCandidate)
        choice.didStandBy(0)
        choice.preferNext()
        #expect(choice.target == 0)
    }
}
