import KVBase
import Testing

@testable import RouterCore

@Suite struct PipelineDeadlineTests {
    private var deadline = PipelineDeadline(now: .origin)

    private mutating func read(at seconds: UInt64, isFull: Bool = true) {
        deadline.didRead(isFull: isFull, now: .origin + .seconds(seconds))
    }

    private mutating func admitsRetry(at seconds: UInt64) -> Bool {
        deadline.admitsRetry(within: .seconds(10), now: .origin + .seconds(seconds))
    }

    @Test mutating func aClientThatStreamsCommandsKeepsItsRetries() {
        for second: UInt64 in 0...30 { read(at: second) }
        let admitted = [admitsRetry(at: 39), admitsRetry(at: 40)]
        #expect(admitted == [true, false])
        #expect(deadline.arrivedAt == .origin && deadline.readAt == .origin + .seconds(30))
    }

    @Test(arguments: [false, true])
    mutating func onlyASuccessRenewsExpiredRetries(succeeds: Bool) {
        read(at: 0)
        var admitted = [admitsRetry(at: 10)]
        if succeeds { deadline.commandDidSucceed() }
        for _ in 0..<3 { read(at: 10) }
        admitted.append(admitsRetry(at: 10))
        #expect(admitted == [false, succeeds])
    }

    @Test mutating func commandsThatHaveArrivedShareAnExpiredDeadline() {
        var admitted: [Bool] = []
        read(at: 0)
        for isFull in [true, false, false] {
            admitted.append(admitsRetry(at: 10))
            read(at: 10, isFull: isFull)
        }
        admitted.append(admitsRetry(at: 10))
        #expect(admitted == [false, false, false, true])
    }
}
