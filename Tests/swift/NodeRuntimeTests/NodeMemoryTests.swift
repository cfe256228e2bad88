import KVBase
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
        let memory = NodeMemory(memoryBytes: UInt64(mebibytes) << 20, engineBytes: 224 << 20)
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
