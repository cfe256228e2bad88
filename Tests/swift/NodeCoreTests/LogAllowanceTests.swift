// When a disk lets no more writes in.

import KVBase
import NodeCore
import Testing

@Suite struct LogAllowanceTests {
    private var allowance = LogAllowance()
    private var now = Instant.origin + .seconds(1)

    private mutating func write(_ bytes: Int, taking time: Nanoseconds) {
        allowance.didStage(bytes: bytes)
        allowance.didWrite(upTo: allowance.stagedBytes, submitted: now, at: now + time)
        now = now + time
    }

    private func takes(behind bytes: Int) -> Bool { !allowance.isUsedUp(unstaged: bytes, at: now) }

    @Test mutating func neitherAHiccupNorOneLongSyncLimitsAnything() {
        write(1 << 20, taking: .seconds(3))
        #expect(takes(behind: 1 << 30))
        write(1_000, taking: .seconds(8))
        #expect(takes(behind: 1 << 30))
    }

    @Test mutating func aDiskThatIsLateGetsASecondOfWorkWhileItIsBusy() {
        write(16 << 20, taking: .seconds(8))
        for _ in 0..<30 {
            #expect(takes(behind: (2 << 20) - 1) && !takes(behind: 2 << 20))
            write(1 << 20, taking: .milliseconds(500))
        }
        allowance.didStage(bytes: 2 << 20)
        #expect(!takes(behind: 0))
        now = now + .seconds(10)
        #expect(takes(behind: 1 << 30))
    }

    @Test mutating func afterAStallOneQuickWriteIsEnough() {
        write(1 << 20, taking: .seconds(600))
        #expect(takes(behind: 500_000) && !takes(behind: 1 << 20))
        write(1 << 20, taking: .zero)
        #expect(takes(behind: 500 << 20))
    }
}
