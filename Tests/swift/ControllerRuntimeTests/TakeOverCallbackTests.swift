import ControllerCore
import KVBase
import ReplicationCore
import Testing

@testable import ControllerRuntime

@Suite struct TakeOverCallbackTests {
    @Test func everyTakeoverReportsItsCoreBeforeTheFirstStep() throws {
        let controller = try SingleController()
        let (core, election) = (controller.core, controller.election)
        var storedTerms: [Term] = []
        var activeTerms: [Term] = []
        var wasInstalled: [Bool] = []
        controller.perform = { if case .active(let term) = $0 { activeTerms.append(term) } }
        election.onTakeOver = { (read: Controller) in
            storedTerms.append(read.term)
            wasInstalled.append(core.controller != nil)
        }
        try controller.run([
            { core.isActive },
            {
                election.standDown(DatabaseError(.notLeader, "deposed"))
                election.leadershipChanged()
                return true
            },
            { core.isActive },
        ])
        #expect(wasInstalled == [false, false])
        try #require(storedTerms.count == 2 && activeTerms.count == 2)
        // A core begins its own term only when it starts, so until then it has the term of its predecessor.
        #expect(storedTerms[0] < activeTerms[0])
        #expect(storedTerms[1] == activeTerms[0])
    }
}
