// When a disk makes checkpoints.

import KVBase
import NodeCore
import Testing

@Suite struct CheckpointScheduleTests {
    /// The seconds, of the first hundred, at which checkpoints begin. One is due after 100 bytes.
    private func beginnings(
        lasting: UInt64 = 1, logs: (UInt64) -> Int = { _ in 0 },
        engines: (UInt64) -> CheckpointSchedule.Demand = { _ in .nothing }
    ) -> [UInt64] {
        var schedule = CheckpointSchedule(seed: 1, spreadPermille: 0)
        var begun: [UInt64] = []
        for second in 0..<100 as Range<UInt64> {
            let now = Instant(nanoseconds: (1_000 + second) * 1_000_000_000)
            if let last = begun.last, second == last + lasting { schedule.end() }
            schedule.didLog(bytes: logs(second))
            if schedule.poll(at: now, loggedBytesMax: 100, engines: engines(second)) {
                schedule.begin(at: now)
                begun.append(second)
            }
        }
        return begun
    }

    @Test func aDiskAtRestMakesNone() { #expect(beginnings() == []) }

    @Test func fewWritesWaitForTheEndOfTheInterval() {
        #expect(beginnings(logs: { _ in 1 }) == [30, 60, 90])
        #expect(beginnings(logs: { $0 == 40 ? 1 : 0 }) == [60])
    }

    @Test func noReasonAddsOneBetweenThoseOfAnother() {
        #expect(beginnings(logs: { _ in 4 }) == [24, 49, 74, 99])
        let asked = beginnings(logs: { _ in 4 }, engines: { $0 % 20 == 19 ? .now : .nothing })
        #expect(asked == [19, 39, 59, 79, 99])
    }

    @Test func whatComesDueBesideOneFollowsIt() {
        #expect(beginnings(lasting: 40, logs: { _ in 1 }) == [30, 70])
        #expect(beginnings(lasting: 40, engines: { _ in .now }) == [0, 40, 80])
    }

    @Test func anEngineGetsOneWithoutWrites() {
        #expect(beginnings(engines: { $0 <= 30 ? .eventually : .nothing }) == [30])
    }

    enum Limit: CaseIterable { case log, memtable, interval }

    /// The tenths of a second at which 200 checkpoints begin, if `limit` is reached `period` tenths after each.
    private func staggered(seed: UInt64, by limit: Limit, period: Int = 300) -> [Int] {
        var schedule = CheckpointSchedule(seed: seed)
        var (begun, tenth) = ([0], 0)
        _ = schedule.poll(at: .origin + .seconds(1), loggedBytesMax: .max, engines: .nothing)
        while begun.count <= 200 {
            tenth += 1
            let now = Instant.origin + .milliseconds(1_000 + 100 * UInt64(tenth))
            schedule.didLog(bytes: 1_000)
            let isDue = schedule.poll(
                at: now, loggedBytesMax: limit == .log ? 1_000 * period : .max,
                memtablePercent: limit == .memtable ? 100 * (tenth - begun.last!) / period : 0,
                engines: .nothing)
            guard isDue else { continue }
            schedule.begin(at: now)
            schedule.end()
            begun.append(tenth)
        }
        return begun
    }

    @Test(arguments: Limit.allCases)
    func replicasWithTheSameWritesRarelyCheckpointTogetherAndNeverLate(limit: Limit) {
        let (first, second) = (staggered(seed: 1, by: limit), staggered(seed: 2, by: limit))
        let together = first.count { time in second.contains { abs($0 - time) <= 5 } }
        #expect(together < 40)
        let gaps = zip(first, first.dropFirst()).map { $1 - $0 }
        #expect(gaps.allSatisfy { (225...300).contains($0) })
    }

    @Test func aHeavyLoadKeepsItsFilesLarge() {
        let begun = staggered(seed: 1, by: .log, period: 20).dropFirst(2)
        #expect(zip(begun, begun.dropFirst()).allSatisfy { $1 - $0 >= 19 })
    }
}
