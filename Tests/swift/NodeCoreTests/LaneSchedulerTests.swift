import KVBase
import Testing

@testable import NodeCore

@Suite struct LaneSchedulerTests {
    private let now = Instant.origin + .seconds(1)
    private var pace = LaneScheduler(threadsMax: 4)

    private mutating func sift(answered: Int, left: Int, leftBytes: Int = 0, groups: Int = 0) {
        var yield = LaneScheduler.Yield()
        (yield.answered, yield.left, yield.leftBytes, yield.groups) = (
            answered, left, leftBytes, groups
        )
        pace.didSift(yield, at: now)
    }

    @Test(arguments: [1, 50]) mutating func theyRestWhenEachGroupHasFewReads(groups: Int) {
        sift(answered: 100, left: 0, groups: groups)
        #expect(pace.isWanted(unread: 4_000, at: now) == (groups == 1))
    }

    @Test mutating func lanesFollowTheLastTurnThatHadRequests() {
        #expect(pace.isWanted(unread: 3_000, at: now) && !pace.isWanted(unread: 1_500, at: now))
        for _ in 0..<2 { pace.didReceive(bytes: 1_500) }
        for _ in 0..<3 { pace.endTurn() }
        pace.didReceive(bytes: 45)
        #expect(pace.isWanted(unread: 45, at: now))
        pace.endTurn()
        #expect(!pace.isWanted(unread: 45, at: now))
    }

    @Test mutating func aLargeWriteOutweighsSomeReads() {
        sift(answered: 10, left: 1, leftBytes: 1 << 20)
        #expect(!pace.isWanted(unread: 4_000, at: now))
    }

    @Test(arguments: [0, 24, 25, 100]) mutating func theyRestWhenTheyAnswerLessThanAQuarter(
        percent: Int
    ) {
        for _ in 0..<100 {
            sift(answered: percent, left: 100 - percent)
        }
        #expect(pace.isWanted(unread: 4_000, at: now) == (percent >= 25))
        #expect(pace.isWanted(unread: 4_000, at: now + LaneScheduler.rest))
    }

    @Test mutating func manyReadsMakeUpForSomeWritesButNotForEver() {
        sift(answered: 1_000_000, left: 0)
        sift(answered: 0, left: 1_000)
        #expect(pace.isWanted(unread: 4_000, at: now))
        sift(answered: 0, left: LaneScheduler.creditMax)
        #expect(!pace.isWanted(unread: 4_000, at: now))
    }

    @Test(arguments: [
        ([], 0), ([1_000], 0), ([1_000, 1], 0), ([1_000, 1_000], 1), ([8, 8], 1), ([4, 4], 0),
        ([4, 4, 4, 4, 4], 2), ([32, 32, 32, 32, 32, 32], 3),
    ]) func eachHelperHasAShareOfWork(kibibytes: [Int], helpers: Int) {
        #expect(pace.helpers(for: kibibytes.map { $0 << 10 }, at: now) == helpers)
    }

    @Test mutating func afterALongWaitTheLoopWorksAloneForAWhile() {
        let lanes = [32 << 10, 32 << 10]
        pace.didShare(worked: .milliseconds(1), waited: .milliseconds(1), at: now)
        #expect(pace.helpers(for: lanes, at: now) == 1)
        pace.didShare(worked: .milliseconds(1), waited: .milliseconds(3), at: now)
        #expect(pace.helpers(for: lanes, at: now + .milliseconds(59)) == 0)
        #expect(pace.helpers(for: lanes, at: now + .milliseconds(60)) == 1)
        pace.didShare(worked: .milliseconds(1), waited: .seconds(30), at: now)
        #expect(pace.helpers(for: lanes, at: now + LaneScheduler.rest) == 1)
    }
}
