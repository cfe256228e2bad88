import Testing

@testable import NodeRuntime

@Suite struct LogTrimsTests {
    @Test func aRequestDuringACheckpointIsAwaitedUntilTheNextOneEnds() {
        var trims = LogTrims()
        trims.request(isAwaited: false)
        #expect(trims.needsCheckpoint && !trims.isAwaited)
        trims.beginCheckpoint()
        trims.request(isAwaited: true)
        trims.endCheckpoint()
        #expect(trims.isOwed && trims.needsCheckpoint && trims.isAwaited)
        trims.didFreeSegments()
        trims.beginCheckpoint()
        #expect(!trims.needsCheckpoint && trims.isAwaited)
        trims.endCheckpoint()
        #expect(trims.isOwed && !trims.isAwaited)
    }

    @Test func aCheckpointWithoutARequestTrimsNothing() {
        var trims = LogTrims()
        trims.beginCheckpoint()
        trims.request(isAwaited: false)
        trims.endCheckpoint()
        #expect(!trims.isOwed && trims.needsCheckpoint)
    }

    @Test func aTrimIsOwedUntilItFreesSegments() {
        var trims = LogTrims()
        trims.request(isAwaited: false)
        for _ in 0..<2 {
            trims.beginCheckpoint()
            trims.endCheckpoint()
            #expect(trims.isOwed && !trims.needsCheckpoint)
        }
        trims.didFreeSegments()
        #expect(!trims.isOwed)
    }
}
