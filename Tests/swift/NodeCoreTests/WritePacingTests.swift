// How fast a disk's engines write in the background.

import KVBase
import NodeCore
import Testing

@Suite struct WritePacingTests {
    private typealias Conditions = WritePacing.Conditions

    private let start = Instant(nanoseconds: 1_000_000_000_000)

    /// With clients, and nothing running short.
    private var calm: Conditions {
        var conditions = Conditions()
        conditions.hasRequests = true
        (conditions.totalBytes, conditions.freeBytes) = (1 << 40, 1 << 39)
        return conditions
    }

    private func paces(_ change: (inout Conditions) -> Void) -> WritePacing.Paces {
        var (pacing, conditions) = (WritePacing(), calm)
        change(&conditions)
        return pacing.decide(conditions, now: start)
    }

    /// After one second of this load.
    private func paces(entries: Int, of bytes: Int, treeChanges: UInt64 = 0) -> WritePacing.Paces {
        var (pacing, conditions) = (WritePacing(), calm)
        _ = pacing.decide(conditions, now: start)
        for _ in 0..<entries { pacing.didLogEntry(bytes: bytes) }
        conditions.treeChanges = treeChanges
        return pacing.decide(conditions, now: start + .seconds(1))
    }

    /// The series begins at the gentlest pace, passes through several faster ones, and ends at full speed.
    private func expectGradualRise(_ series: [WritePace?]) {
        let paced = series.compactMap { $0 }
        #expect(series[0] == paces { _ in }.compactions)
        #expect(series[series.count - 1] == nil)
        #expect(Set(paced).count >= 5)
        for (slower, faster) in zip(paced, paced.dropFirst()) {
            #expect(
                slower.stepBytes <= faster.stepBytes && slower.restPercent >= faster.restPercent)
        }
    }

    @Test func aLongViewEndsTheSmallTransactionsOfTheTree() {
        var (pacing, conditions) = (WritePacing(), calm)
        conditions.oldestTreeView = 7
        expectGradualRise(
            (0...30 as ClosedRange<UInt64>).map {
                pacing.decide(conditions, now: start + .seconds($0)).tree
            })
        conditions.oldestTreeView = 8
        #expect(pacing.decide(conditions, now: start + .seconds(31)) == paces { _ in })
    }

    @Test func onlyADiskWithClientsIsPaced() {
        let gentle = paces { _ in }
        for pace in [gentle.tableFiles, gentle.compactions, gentle.tree] {
            #expect(pace?.stepBytes == 512 << 10 && pace?.restPercent == 300)
        }
        #expect(paces { $0.hasRequests = false } == WritePacing.Paces())
        #expect(paces(entries: 1_000, of: 2_000) == gentle)
    }

    @Test func memtablesSpeedUpCheckpointsBeforeTheyStall() {
        let lsm = (0...90).map { percent in paces { $0.lsmMemtablePercent = percent } }
        let tree = (0...90).map { percent in paces { $0.treeMemtablePercent = percent } }
        for series in [lsm, tree] {
            expectGradualRise(series.map(\.tableFiles))
            expectGradualRise(series.map(\.tree))
            #expect(Set(series.map(\.compactions)).count == 1)
        }
    }

    @Test func aBacklogSpeedsUpCompactionsBeforeRocksDBStalls() {
        let files = (0...32).map { count in paces { $0.levelZeroFiles = count } }
        let bytes = (0...32).map { count in
            paces { $0.compactionPendingBytes = UInt64(count) << 30 }
        }
        for series in [files, bytes] {
            expectGradualRise(series.map(\.compactions))
            #expect(Set(series.map(\.tableFiles)).count == 1)
        }
    }

    @Test func aFillingDiskOrAHeavyLoadSpeedsUpEverything() {
        let space = (20...50).reversed().map { count in
            paces { $0.freeBytes = UInt64(count) * (100 << 20) }
        }
        let load = (1...32).map { paces(entries: 1_024, of: $0 << 10) }
        for series in [space, load] {
            expectGradualRise(series.map(\.tableFiles))
            expectGradualRise(series.map(\.compactions))
            expectGradualRise(series.map(\.tree))
        }
    }

    @Test func manySmallChangesSpeedUpOnlyTheTree() {
        let series = (0...15).map { paces(entries: 100, of: 100, treeChanges: UInt64($0) * 1_000) }
        expectGradualRise(series.map(\.tree))
        #expect(Set(series.map(\.tableFiles)).count == 1)
    }

    @Test func anAwaitedCheckpointNeverRestsAndSoonRunsAtFullSpeed() {
        var pacing = WritePacing()
        let gentle = pacing.decide(calm, now: start)
        pacing.beginAwaitedCheckpoint(at: start)
        let first = pacing.decide(calm, now: start)
        #expect(first.tableFiles?.restPercent == 0 && first.tree?.restPercent == 0)
        let late = pacing.decide(calm, now: start + .milliseconds(500))
        #expect(late.tableFiles == nil && late.tree == nil)
        #expect(late.compactions == gentle.compactions)
        pacing.endAwaitedCheckpoint()
        let after = pacing.decide(calm, now: start + .seconds(1))
        #expect(after == gentle)
    }
}
