import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct ReclaimsTests {
    private let ranges = (0..<3 as Range<UInt8>).map { KeyRange(start: [$0], end: [$0 + 1]) }

    private func second(_ number: UInt64) -> Instant { Instant.origin + .seconds(number) }

    @Test func whatComesDuringARoundWaitsForTheNext() {
        var reclaims = Reclaims()
        #expect(!reclaims.isDue(at: second(1), lacksRoom: true))
        reclaims.add(ranges[0], of: .lsm)
        #expect(reclaims.isDue(at: second(1), lacksRoom: false))
        #expect(reclaims.begin(at: second(1)) == [.lsm: [ranges[0]]])
        reclaims.add(ranges[1], of: .lsm)
        reclaims.add(ranges[2], of: .lsm)
        reclaims.add(ranges[0], of: .btree)
        #expect(!reclaims.isDue(at: second(1_000), lacksRoom: true))
        reclaims.end(at: second(1_000))
        #expect(
            reclaims.begin(at: second(2_000)) == [.lsm: Array(ranges[1...]), .btree: [ranges[0]]])
    }

    @Test(arguments: [(2, 18), (600, 60)] as [(UInt64, UInt64)])
    func aRoundIsFollowedByAPauseUnlessRoomIsLacking(round: UInt64, pause: UInt64) {
        var reclaims = Reclaims()
        _ = reclaims.begin(at: second(0))
        reclaims.end(at: second(round))
        reclaims.add(ranges[0], of: .lsm)
        #expect(reclaims.isDue(at: second(round), lacksRoom: true))
        #expect(!reclaims.isDue(at: second(round + pause - 1), lacksRoom: false))
        #expect(reclaims.isDue(at: second(round + pause), lacksRoom: false))
    }
}
