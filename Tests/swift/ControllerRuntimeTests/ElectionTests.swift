import ControllerCore
import KVBase
import ReplicationCore
import Testing

@testable import ControllerRuntime

@Suite struct ElectionTests {
    @Test func aFrozenLeaderStaysAStandbyAndLaterTakesOverInANewTerm() throws {
        let controller = try SingleController()
        let (core, election) = (controller.core, controller.election)
        var (terms, reasons, frozenChanges) = ([Term](), [String](), 0)
        controller.perform = { if case .active(let term) = $0 { terms.append(term) } }
        election.onStandDown = { reasons.append($0.message) }
        election.onChangeWhileFrozen = { frozenChanges += 1 }
        #expect(throws: DatabaseError.self) { try core.requireController() }
        try controller.run([
            { core.isActive },
            {
                election.freeze(DatabaseError(.unavailable, "migrating"))
                election.leadershipChanged()
                #expect(core.controller == nil && frozenChanges == 1)
                #expect(core.notActiveError.code == .notLeader)
                election.unfreeze()
                election.leadershipChanged()
                return true
            },
            { core.isActive },
        ])
        #expect(reasons == ["migrating"])
        #expect(terms.count == 2 && terms[0] < terms[1])
    }

    @Test func noTakeoverBeginsAfterTheMetadataHasMoved() throws {
        let controller = try SingleController()
        var (isAsked, polls) = (false, 0)
        controller.election.hasMetadataMoved = {
            isAsked = true
            return true
        }
        try controller.run([
            { isAsked },
            {
                polls += 1
                return polls == 40
            },
        ])
        #expect(controller.core.controller == nil)
    }
}
