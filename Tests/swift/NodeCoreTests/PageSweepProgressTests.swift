import KVBase
import Testing

@testable import NodeCore

@Suite struct PageSweepProgressTests {
    private var progress = PageSweepProgress()

    init() { progress.beginStep(at: .origin) }

    @Test mutating func aStepContinuesWhereTheLastEnded() {
        #expect(progress.enter(ShardID(2)) == [])
        progress.didSeek(continuingAt: [7])
        progress.beginStep(at: .origin)
        #expect([1, 2, 3].map { progress.enter(ShardID($0)) } == [nil, [7], []])
        progress.endRound()
        #expect(progress.enter(ShardID(1)) == [])
    }

    @Test mutating func aSlowDiskStillGetsOneSeek() {
        let late = Instant.origin + PageSweepProgress.timeMax * 2
        #expect(!progress.isStepOver(at: late))
        progress.didSeek(continuingAt: [1])
        #expect(progress.isStepOver(at: late) && !progress.isStepOver(at: .origin))
    }

    @Test mutating func onlyDeletionsHastenTheNextStep() {
        for _ in 0..<PageSweepProgress.seeksMax { progress.didSeek(continuingAt: [1]) }
        #expect(progress.isStepOver(at: .origin) && progress.delayOfNextStep == nil)
        progress.beginStep(at: .origin)
        #expect(!progress.isStepOver(at: .origin))
        for _ in 0..<progress.deletionsLeft { progress.didDelete() }
        #expect(progress.isStepOver(at: .origin) && progress.delayOfNextStep != nil)
    }
}
