import KVBase
import NodeCore
import Testing

@testable import NodeRuntime

extension NodeMemory {
    /// A budget that leaves exactly `claimBytesMax` bytes to claims.
    convenience init(claimBytesMax: Int) {
        self.init(bytesMax: claimBytesMax + WorkerSchedule().keptBytesMin)
    }
}

@Suite struct NodeMemoryTests {
    @Test func aFullBudgetRefusesOnlyTheUserThatFilledIt() {
        let memory = NodeMemory(claimBytesMax: 80)
        var claims = [NodeMemory.Claim(on: memory, for: 1)]
        #expect(claims[0].resize(to: 70))
        #expect(!NodeMemory.Claim(on: memory, for: 1).resize(to: 1))
        #expect(NodeMemory.Claim(on: memory, for: 2).resize(to: 10))
        #expect(!claims[0].resize(to: 81) && memory.claimedBytes == 70)
        #expect(!claims[0].set(to: 81) && memory.claimedBytes == 81)
        claims.removeAll()
        #expect(memory.claimedBytes == 0)
    }

    @Test(arguments: [256, 512, 1_024, 2_048, 65_536])
    func aLargeAndASmallProgramRunBesideTheLargestClaim(mebibytes: Int) {
        let memory = NodeMemory(memoryBytes: UInt64(mebibytes) << 20, fixedBytes: 224 << 20)
        memory.withWorkers { $0.largeBytes = memory.programBytesMax }
        #expect(mebibytes < 1_024 || memory.claimBytesMax >= NodeMemory.transferBytesMax)
        let claim = NodeMemory.Claim(on: memory, for: 1)
        #expect(claim.resize(to: memory.claimBytesMax))
        let granted = memory.withWorkers { workers in
            for id: UInt32 in 1...4 {
                let flow = ProgramFlow(user: 1, shard: ShardID(id))
                workers.add(.init(id: UInt64(id), flow: flow, isLarge: id <= 2))
            }
            return (0..<4).compactMap { _ in workers.grant() }
        }
        #expect(granted == [1, 3] && claim.byteCount > 0)
    }

    @Test func queuesShareTheBudgetAndGoOnWhileItIsFull() throws {
        let parts = try PartFixture()
        let memory = parts.context.memory
        memory.divideQueueBytes(among: 32)
        let (first, second) = (QueueClaim(parts.context), QueueClaim(parts.context))
        #expect(first.admits(100, behind: (1 << 20) - 100) && memory.claimedBytes == 0)
        let other = NodeMemory.Claim(on: memory, for: 1)
        #expect(other.resize(to: memory.claimBytesMax - (8 << 20)))
        #expect(first.admits(8 << 20, behind: 1 << 20) && !first.admits(1, behind: 9 << 20))
        // The budget is full. Small requests and single records still find a place.
        #expect(second.admits(100, behind: 100) && second.admits(2 << 20, behind: 0))
        #expect(!second.admits(2 << 20, behind: 100) && !second.admits(4 << 20, behind: 0))
        #expect(memory.claimedBytes == memory.claimBytesMax)
        first.shrink(to: 0)
        #expect(second.admits(4 << 20, behind: 0))
        #expect(memory.claimedBytes == other.byteCount + (3 << 20))
        withExtendedLifetime(second) {}
    }

    @Test func retainedEntriesAreLimitedOnlyWhenTheyDoNotFit() {
        #expect(RetentionShare.bytes(held: [], total: 0) == .max)
        #expect(RetentionShare.bytes(held: [0, 90, 10], total: 100) == .max)
        #expect(RetentionShare.bytes(held: [500, 0, 60, 10], total: 100) == 45)
    }

    @Test func onlyASmallNodeLowersItsLimits() {
        var (small, large) = (NodeLimits(), NodeLimits())
        small.fit(memoryBytes: 1 << 30, diskCount: 1)
        large.fit(memoryBytes: 24 << 30, diskCount: 2)
        #expect(small.diskRetainedBytesMax == 64 << 20 && small.sliceShare(among: 4) == 4 << 20)
        #expect(large.spillQueueBytesMax == NodeLimits().spillQueueBytesMax)
        #expect(large.sliceShare(among: 4) >= SliceSize.bytesMax)
    }

    @Test func claimsDoNotTakeWhatProgramsHaveReserved() {
        let memory = NodeMemory(claimBytesMax: 64 << 20)
        memory.withWorkers { workers in
            for id: UInt32 in 1...3 {
                let flow = ProgramFlow(user: 1, shard: ShardID(id))
                workers.add(.init(id: UInt64(id), flow: flow, isLarge: false))
                _ = workers.grant()
            }
        }
        #expect(!NodeMemory.Claim(on: memory).resize(to: 1))
    }
}
