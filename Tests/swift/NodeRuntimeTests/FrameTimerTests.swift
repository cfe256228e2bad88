// The timing of frames, and the frame that reports it.

import KVBase
import NodeCore
import Testing
import WireProtocol

@testable import NodeRuntime

@Suite struct FrameTimerTests {
    @Test func aFramePaysForItsTurnButNotForScriptsOrReplication() {
        var (cpuTime, now, cost) = (Nanoseconds.zero, Instant.origin, Nanoseconds.zero)
        var timer = FrameTimer(seed: 1) { cpuTime }
        var entries: UInt64 = 0
        for turn in 0..<600 {
            let start = timer.start()
            cpuTime = cpuTime + .microseconds(3_005)
            timer.exclude(.microseconds(3_000))
            let execution = timer.elapsed(since: start)
            cost = timer.finish(execution: execution, frames: 1, sentBytes: 0)
            cpuTime = cpuTime + .microseconds(turn % 2 == 0 ? 40 : 500)
            entries += UInt64(turn % 2)
            now = now + .milliseconds(10)
            timer.endTurn(otherWork: entries, now: now)
        }
        #expect(cost > .microseconds(44) && cost <= .microseconds(45))
    }

    @Test func aReservedFrameIsFilledInPlace() {
        var (output, expected) = (ByteWriter(), ByteWriter())
        output.write(UInt8(1))
        let frame = CostFrame(reservingIn: &output)
        output.write(UInt8(2))
        frame.fill([(Waiter(slot: 0, generation: 1, token: 7), Nanoseconds(900))], in: &output)

        expected.write(UInt8(1))
        let start = Frame.begin(.requestCosts, in: &expected)
        for word: UInt32 in [7, 900] { expected.write(word) }
        for _ in 1..<CostBatch.chargesMax { expected.write(UInt64.max) }
        Frame.end(start, in: &expected)
        expected.write(UInt8(2))
        #expect(output.bytes == expected.bytes)
    }
}
