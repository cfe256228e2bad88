// How the CPU time of frames and log entries is sampled, priced and divided.

import KVBase
import NodeCore
import ShardCore
import Testing

private func isClose(_ value: UInt64, to expected: UInt64, percent: UInt64) -> Bool {
    100 * (max(value, expected) - min(value, expected)) <= percent * expected
}

@Suite struct CostBatchTests {
    private func request(_ token: UInt64) -> CostBatch.Request {
        CostBatch.Request(
            Waiter(slot: 0, generation: 1, token: token), group: GroupID(1), shard: ShardID(1),
            table: TableID(1))
    }

    @Test func aSmallBatchIsDividedExactly() {
        var (batch, random) = (CostBatch(), SeededRandom(seed: 1))
        batch.add(request(0), bytes: 0)
        batch.add(request(1), operations: 0, bytes: 2_048)
        batch.add(request(1), bytes: 0)
        var charges: [UInt64] = []
        let time = ReplicaTimes(leader: Nanoseconds(400), follower: Nanoseconds(200), followers: 2)
        batch.divide(time, using: &random) { charges.append($1.total.count) }
        #expect(charges == [200, 600])
        batch.removeAll()
        batch.divide(time, using: &random) { _, _ in Issue.record("an empty batch was charged") }
    }

    @Test func aSamplePaysForALargeBatchWithoutBias() {
        var (batch, random) = (CostBatch(), SeededRandom(seed: 1))
        for token: UInt64 in 0..<64 { batch.add(request(token), bytes: token % 2 == 0 ? 0 : 2_048) }
        var (sums, count): ([UInt64], Int) = ([0, 0], 0)
        for _ in 0..<1_000 {
            batch.divide(ReplicaTimes(leader: Nanoseconds(1_600)), using: &random) {
                sums[Int($0.waiter.token % 2)] += $1.total.count
                count += 1
            }
        }
        #expect(count == 1_000 * CostBatch.chargesMax)
        #expect(sums[0] + sums[1] == 1_600_000)
        #expect(isClose(sums[0], to: 400_000, percent: 5))
    }
}

@Suite struct TurnSamplerTests {
    @Test(arguments: [100, 2_000, 40_000] as [UInt64])
    func aBoundedSampleStandsForAllTurns(perSecond: UInt64) {
        var (sampler, now) = (TurnSampler(seed: 1), Instant.origin)
        var (samples, estimate): (UInt64, UInt64) = (0, 0)
        for turn in 0..<11 * perSecond {
            now = now + Nanoseconds(1_000_000_000 / perSecond)
            sampler.beginTurn(now: now)
            guard turn >= perSecond, let scale = sampler.scale(forBytes: 50) else { continue }
            samples += 1
            estimate += scale
        }
        #expect(samples <= 5_250)
        #expect(isClose(estimate, to: 10 * perSecond, percent: 5))
        #expect(sampler.scale(forBytes: 100_000) == 1)
    }

    @Test func theOverheadOfAFrameIsLearnedDespiteOutliers() {
        var overhead = FrameOverhead()
        for _ in 0..<200 { overhead.observe(.microseconds(80), frames: 2) }
        overhead.observe(.milliseconds(50), frames: 1)
        #expect(isClose(overhead.time.count, to: 40_000, percent: 10))
    }
}

@Suite struct ReplicationCostTests {
    private struct Leader {
        var cost = ReplicationCost()
        var now = Instant.origin

        /// Runs for 30 s at these rates, with times in milliseconds, and returns the leader's time for an entry.
        mutating func run(entries: Int, untimed: UInt64, frames: UInt64, isCopying: Bool = false)
            -> UInt64
        {
            var time: UInt64 = 0
            for _ in 0..<30 {
                for _ in 0..<entries {
                    time =
                        cost.propose(entries: 1, writes: 1, bytes: 100, followers: 2).leader.count
                    cost.apply(writes: 1, bytes: 100, isQuorum: false)
                }
                now = now + .seconds(1)
                _ = cost.update(
                    untimed: .milliseconds(untimed), frames: .milliseconds(frames),
                    isCopying: isCopying, now: now)
            }
            return time
        }
    }

    @Test func entriesShareTheTimeThatFramesLeaveButNotThatOfCopies() {
        var leader = Leader()
        let times = [
            leader.run(entries: 500, untimed: 220, frames: 20),
            leader.run(entries: 500, untimed: 900, frames: 20, isCopying: true),
            leader.run(entries: 500, untimed: 50, frames: 10),
        ]
        for (time, expected) in zip(times, [400_000, 400_000, 80_000] as [UInt64]) {
            #expect(isClose(time, to: expected, percent: 5))
        }
    }

    @Test func aFewWritesAreNotBlamedForAnErrorInTheTimeOfManyReads() {
        var leader = Leader()
        let time = leader.run(entries: 2, untimed: 840, frames: 800)
        #expect(time < 500_000)
    }

    @Test func thePriceIsHeldBetweenBurstsOfWrites() {
        var leader = Leader()
        _ = leader.run(entries: 500, untimed: 220, frames: 20)
        _ = leader.run(entries: 0, untimed: 20, frames: 25)
        let time = leader.cost.propose(entries: 1, writes: 1, bytes: 100, followers: 2)
        #expect(isClose(time.leader.count, to: 400_000, percent: 5))
    }
}

@Suite struct MeasuredLoadTests {
    @Test(arguments: [0, 2]) func measuredTimesReplaceTheWeightsAndFollowASplit(followers: Int) {
        var meter = LoadMeter(seed: 1, now: .origin)
        let group = GroupID(1)
        func report(writes: UInt64, at seconds: UInt64) -> LoadReport {
            let totals = LoadMeter.GroupTotals(
                group: group, reads: 0, writes: writes, isMeasured: true)
            return meter.report([totals], now: .origin + .seconds(seconds)) { _, _ in nil }
        }
        _ = report(writes: 0, at: 0)
        let time = ReplicaTimes(
            leader: .milliseconds(30), follower: .milliseconds(20), followers: followers)
        meter.add(time, to: ShardID(1), group: group)
        meter.split(ShardID(1), at: [1], into: ShardID(2))
        let load = report(writes: 5_000, at: 5)
        #expect(load.groups[0].cost == LoadCost(leader: 3_000, follower: 2_000))
        #expect(load.timings?.groups == [3_000])
    }
}

@Suite struct CPUCountersTests {
    @Test func aCostlyKeyReplacesTheCheapestAndOtherCountersKeepTheirTotals() {
        var counters = CPUCounters<Int>(countMax: 4)
        for key in 1...5 { counters.add(Nanoseconds(UInt64(key)), to: key) }
        #expect(counters.totals.map(\.key) == [1, 2, 3, 4])
        counters.turn()
        counters.add(Nanoseconds(7), to: 5)
        counters.turn()
        #expect(counters.totals.map(\.time.count) == [2, 3, 4, 7])
        #expect(counters.other == Nanoseconds(5))
    }
}
