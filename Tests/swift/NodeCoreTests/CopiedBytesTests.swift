// Which progress of a copy is reported at once.

import NodeCore
import Testing

@Suite struct CopiedBytesTests {
    @Test func aSnapshotReportsEveryIncrease() {
        var copied = CopiedBytes.ofSnapshot
        #expect(copied.total == nil)
        let reports = ([0, 10, 10, 3, 4] as [UInt64]).map { copied.update(to: $0) }
        #expect(reports == [false, true, false, false, true])
        #expect(copied.total == 4)
    }

    @Test func aShardReportsOnlyLargeSteps() {
        var copied = CopiedBytes.ofShard
        let step: UInt64 = 2 << 20
        let reports = [step - 1, 1, step].map { copied.add($0) }
        #expect(reports == [false, false, true])
        #expect(copied.total == 2 * step)
    }
}
