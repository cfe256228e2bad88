import Testing

@testable import NodeRuntime

@Suite struct LogTrimsTests {
    @Test func aRequestDuringACheckpointIsAwaitedUntilTheNextOneEnds() {
        var trims = LogTrims()
        trims.request(isAwaited: false)
        #expect(trims.needsCheckpoint && !trims.isAwaited)
        trims.beginCheckpoint()
        trims.request(isAwaited: true)
        let first = trims.endCheckpoint()
        #expect(first && trims.needsCheckpoint && trims.isAwaited)
        trims.beginCheckpoint()
        #expect(!trims.needsCheckpoint && trims.isAwaited)
        let second = trims.endCheckpoint()
        #expect(second && !trims.isAwaited)
    }

    @Test func aCheckpointWithoutARequestTrimsNothing() {
        var trims = LogTrims()
        trims.beginCheckpoint()
        trims.request(isAwaited: false)
        let trimsLog = trims.endCheckpoint()
        #expect(!trimsLog && trims.needsCheckpoint)
    }
}
