import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct ReclaimsTests {
    private let ranges = (0..<3 as Range<UInt8>).map { KeyRange(start: [$0], end: [$0 + 1]) }

    private func second(_ number: UInt64) -> Instant { Instant.origin + .seconds(number) }

    /// After a round from second 0 on, with a further range waiting.
    private func afterRound(of seconds: UInt64, lackedRoom: Bool) -> Reclaims {
        var reclaims = Reclaims()
        reclaims.add(ranges[0], of: .lsm)
        _ = reclaims.begin(at: second(0), lacksSpace: lackedRoom)
        reclaims.end(at: second(seconds), failed: [])
        reclaims.add(ranges[1], of: .lsm)
        return reclaims
    }

    private func isDue(_ reclaims: Reclaims, at number: UInt64, lacksSpace: Bool) -> Bool {
        var copy = reclaims
        return copy.begin(at: second(number), lacksSpace: lacksSpace) != nil
    }

    @Test func aSweepRunsAtOnceUnlessItWouldRepeatAFailedRound() {
        var reclaims = Reclaims()
        reclaims.addSweep(of: .lsm)
        #expect(reclaims.begin(at: second(0), lacksSpace: false) == [.lsm: []])
        reclaims = afterRound(of: 5, lackedRoom: false)
        reclaims.addSweep(of: .lsm)
        #expect(reclaims.begin(at: second(6), lacksSpace: false) == [.lsm: [ranges[1]]])
        reclaims.end(at: second(7), failed: [.lsm])
        reclaims.addSweep(of: .lsm)
        #expect(!isDue(reclaims, at: 8, lacksSpace: true))
    }

    @Test func whatComesDuringARoundWaitsForTheNext() {
        var reclaims = Reclaims()
        #expect(!isDue(reclaims, at: 1, lacksSpace: true))
        reclaims.add(ranges[0], of: .lsm)
        #expect(reclaims.begin(at: second(1), lacksSpace: false) == [.lsm: [ranges[0]]])
        reclaims.add(ranges[1], of: .lsm)
        reclaims.add(ranges[2], of: .lsm)
        reclaims.add(ranges[0], of: .btree)
        #expect(reclaims.left.mapValues(\.count) == [.lsm: 3, .btree: 1])
        reclaims.handOver()
        #expect(reclaims.left.mapValues(\.count) == [.lsm: 2, .btree: 1])
        #expect(!isDue(reclaims, at: 1_000, lacksSpace: true))
        reclaims.end(at: second(1_000), failed: [])
        let next = reclaims.begin(at: second(2_000), lacksSpace: false)
        #expect(next == [.lsm: Array(ranges[1...]), .btree: [ranges[0]]])
    }

    @Test(arguments: [(2, 18), (600, 60)] as [(UInt64, UInt64)])
    func aRoundIsFollowedByAPauseUnlessRoomIsLacking(round: UInt64, pause: UInt64) {
        let reclaims = afterRound(of: round, lackedRoom: false)
        #expect(isDue(reclaims, at: round, lacksSpace: true))
        #expect(!isDue(reclaims, at: round + pause - 1, lacksSpace: false))
        #expect(isDue(reclaims, at: round + pause, lacksSpace: false))
    }

    @Test(arguments: [false, true], [false, true])
    func theLogIsTrimmedIfRoomWasLacking(atDeletion: Bool, atRound: Bool) {
        var reclaims = Reclaims()
        reclaims.add(ranges[0], of: .lsm, lacksSpace: atDeletion)
        _ = reclaims.begin(at: second(0), lacksSpace: atRound)
        #expect(reclaims.needsLogTrim == (atDeletion || atRound))
        reclaims.end(at: second(0), failed: [])
        reclaims.add(ranges[1], of: .lsm)
        #expect(reclaims.begin(at: second(1), lacksSpace: false) != nil && !reclaims.needsLogTrim)
    }

    @Test func waitingForRoomEarnsNoPause() {
        #expect(isDue(afterRound(of: 30, lackedRoom: true), at: 30, lacksSpace: false))
    }

    @Test(arguments: [false, true]) func aDeletionThatMadeRoomEndsTheWait(isDuringRound: Bool) {
        var reclaims = Reclaims()
        reclaims.add(ranges[0], of: .lsm)
        _ = reclaims.begin(at: second(0), lacksSpace: true)
        if isDuringRound { reclaims.add(ranges[1], of: .lsm) }
        reclaims.end(at: second(1), failed: [.lsm])
        if !isDuringRound { reclaims.add(ranges[1], of: .lsm) }
        #expect(isDue(reclaims, at: 2, lacksSpace: false))
    }

    @Test func whatFoundNoRoomIsTriedAgainAfterAMinuteOrWithSomethingNew() {
        var reclaims = Reclaims()
        reclaims.add(ranges[0], of: .lsm)
        reclaims.add(ranges[2], of: .btree)
        _ = reclaims.begin(at: second(0), lacksSpace: true)
        reclaims.end(at: second(1), failed: [.lsm])
        #expect(!isDue(reclaims, at: 60, lacksSpace: true))
        #expect(isDue(reclaims, at: 61, lacksSpace: true))
        reclaims.add(ranges[1], of: .lsm)
        #expect(reclaims.begin(at: second(2), lacksSpace: true) == [.lsm: Array(ranges[..<2])])
    }
}
