import KVBase
import Testing

@testable import NodeCore

@Suite struct ForegroundLatencyTests {
    @Test func bucketsAreNarrowAndHoldTheirValues() {
        var bound: UInt64 = 0
        for microseconds in (0..<100_000).map({ UInt32($0) }) + [.max] {
            let bucket = LatencyWindow.bucket(of: microseconds)
            let upper = LatencyWindow.bound(bucket)
            #expect(upper >= UInt64(microseconds))
            #expect(upper <= UInt64(microseconds) * 5 / 4 + 1)
            #expect(upper >= bound)
            bound = upper
        }
    }

    @Test func thePercentileIsOfTheLastSecond() throws {
        var window = LatencyWindow()
        #expect(window.percentile99(requestsMin: 1) == nil)
        for _ in 0..<985 { window.add(microseconds: 1_000) }
        for _ in 0..<15 { window.add(microseconds: 50_000) }
        #expect(try #require(window.percentile99(requestsMin: 1)) >= .milliseconds(50))
        window.advance()
        for _ in 0..<1_000 { window.add(microseconds: 1_000) }
        #expect(try #require(window.percentile99(requestsMin: 1)) < .milliseconds(2))
        #expect(window.percentile99(requestsMin: 2_001) == nil)
        for _ in 0..<4 { window.advance() }
        #expect(window.percentile99(requestsMin: 1) == nil)
    }

    @Test func strainIsMeasuredAgainstTheTimeWithoutACopy() {
        var foreground = ForegroundLatency()
        #expect(foreground.strain == 0)
        func second(_ microseconds: UInt32, isDisturbed: Bool) {
            for _ in 0..<8 {
                for _ in 0..<100 { foreground.add(microseconds: microseconds) }
                foreground.advance(isDisturbed: isDisturbed)
            }
        }
        second(20, isDisturbed: false)
        #expect(foreground.strain == 1, "zero stands for no clients")
        // Fast requests: the allowance is the bound.
        second(1_000, isDisturbed: false)
        #expect(foreground.bound == ForegroundLatency.allowance)
        second(8_000, isDisturbed: true)
        #expect((80...100).contains(foreground.strain))
        second(30_000, isDisturbed: true)
        #expect(foreground.strain > 250)
        // Requests that are slow by themselves: twice that is the bound.
        for _ in 0..<10 { second(30_000, isDisturbed: false) }
        #expect((45...55).contains(foreground.strain))
        second(70_000, isDisturbed: true)
        #expect(foreground.strain > 100)
    }
}
