// How a node shares its loop and its workers between users and shards.

import KVBase
import Testing

@testable import NodeRuntime

private func flow(user: UInt64, shard: UInt32) -> ProgramFlow {
    ProgramFlow(user: user, shard: ShardID(shard))
}

@Suite struct TimeSharesTests {
    private var shares = TimeShares()

    /// Runs programs of 1 ms, one of each flow in turn, for as long as any may. Returns how many each has run.
    private mutating func run(_ flows: [ProgramFlow]) -> [Int] {
        var counts = flows.map { _ in 0 }
        while flows.contains(where: shares.mayRun) {
            for (index, flow) in flows.enumerated() where shares.mayRun(flow) {
                shares.add(.milliseconds(1), to: flow)
                counts[index] += 1
            }
        }
        return counts
    }

    @Test mutating func usersGetEqualPartsHoweverManyShardsTheyUse() {
        let flows = [flow(user: 1, shard: 1), flow(user: 2, shard: 1), flow(user: 2, shard: 2)]
        #expect(run(flows) == [4, 2, 2])
        #expect(shares.mayRun(flow(user: 2, shard: 3)))
        shares.endTurn()
        #expect(run(flows) == [4, 2, 2])
    }

    @Test mutating func aRoundOutlastsAFullTurn() {
        let flows = (1...5).map { flow(user: $0, shard: 1) }
        _ = run(flows)
        shares.endTurn()
        #expect(run(flows + [flow(user: 6, shard: 1)]) == [0, 0, 0, 0, 0, 4])
        shares.endTurn()
        #expect(run([flows[0]]) == [4])
    }
}

@Suite struct WorkerScheduleTests {
    private var schedule = WorkerSchedule()

    private mutating func add(_ id: UInt64, user: UInt64, shard: UInt32, isLarge: Bool = false) {
        schedule.add(.init(id: id, flow: flow(user: user, shard: shard), isLarge: isLarge))
    }

    private mutating func grants() -> [UInt64] {
        var ids: [UInt64] = []
        while let id = schedule.grant() { ids.append(id) }
        return ids
    }

    @Test mutating func aBacklogDoesNotDelayAnotherUserOrShard() {
        for id: UInt64 in 1...100 { add(id, user: 1, shard: 1) }
        add(200, user: 2, shard: 1)
        add(300, user: 1, shard: 2)
        #expect(grants() == [1, 300])
        schedule.remove(1, of: flow(user: 1, shard: 1), after: .milliseconds(60))
        #expect(grants() == [200])
    }

    @Test mutating func oneUserLeavesThreadsForOthers() {
        for shard: UInt32 in 1...10 { add(UInt64(shard), user: 1, shard: shard) }
        #expect(grants().count == WorkerSchedule.userThreadsMax)
        for shard: UInt32 in 11...20 { add(UInt64(shard), user: 2, shard: shard) }
        #expect(grants().count == WorkerSchedule.threadsMax - WorkerSchedule.userThreadsMax)
    }

    @Test mutating func largeProgramsQueueForMemoryAndSmallOnesPass() {
        (schedule.largeBytes, schedule.bytesMax) = (200 << 20, 600 << 20)
        add(1, user: 1, shard: 1, isLarge: true)
        add(2, user: 1, shard: 2, isLarge: true)
        add(3, user: 1, shard: 3)
        #expect(grants() == [1, 3])
        let isEnlargedEarly = schedule.enlarge(3)
        schedule.remove(1, of: flow(user: 1, shard: 1), after: .seconds(1))
        #expect(grants() == [2])
        schedule.remove(2, of: flow(user: 1, shard: 2), after: .seconds(1))
        let isEnlarged = schedule.enlarge(3)
        #expect(!isEnlargedEarly && isEnlarged)
    }

    @Test mutating func smallProgramsAreBoundedByMemoryAndDoNotStarveALargeOne() {
        (schedule.largeBytes, schedule.bytesMax) = (100 << 20, 270 << 20)
        for shard: UInt32 in 1...6 { add(UInt64(shard), user: 1, shard: shard) }
        #expect(grants() == [1, 2, 3, 4])
        add(7, user: 1, shard: 7, isLarge: true)
        for shard: UInt32 in 1...3 {
            #expect(grants() == [])
            schedule.remove(UInt64(shard), of: flow(user: 1, shard: shard), after: .zero)
        }
        #expect(grants() == [7])
    }

    @Test mutating func usersThatComeAndGoDoNotStarveAnother() {
        for id: UInt64 in 1...2 { add(id, user: 1, shard: 1) }
        add(3, user: 3, shard: 1)
        var granted = grants()
        schedule.remove(1, of: flow(user: 1, shard: 1), after: .milliseconds(25))
        for id: UInt64 in 3...12 {
            granted = grants()
            guard granted == [id] else { break }
            add(id + 1, user: id + 1, shard: 1)
            schedule.remove(id, of: flow(user: id, shard: 1), after: .milliseconds(10))
        }
        #expect(granted == [2])
    }

    /// User 9 leaves another shard after each of its programs, which brings the times of the others level.
    @Test mutating func backlogsDoNotWinTiesAgainstALightUser() {
        for id: UInt64 in 1...20 { add(id, user: id % 2, shard: 1) }
        add(50, user: 5, shard: 1)
        var order: [UInt64] = []
        for other: UInt64 in 101...103 {
            add(other, user: 9, shard: 2)
            let id = grants().first { $0 != other }!
            order.append(id)
            let user = id == 50 ? 5 : id % 2
            schedule.remove(id, of: flow(user: user, shard: 1), after: .seconds(10))
            schedule.remove(other, of: flow(user: 9, shard: 2), after: .seconds(10))
        }
        #expect(order == [1, 2, 50])
    }
}
