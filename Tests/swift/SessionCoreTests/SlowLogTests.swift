// What SLOWLOG remembers.

import KVBase
import Testing

@testable import SessionCore

@Suite struct SlowLogTests {
    private func entry(_ time: UInt64) -> SlowLog.Entry {
        SlowLog.Entry(
            endedAt: time, took: .seconds(1), command: "hget", address: "10.0.0.1:4000",
            clientName: [])
    }

    @Test func theLastOnesAreKeptWithNumbersThatGoOn() {
        var log = SlowLog()
        for time in 0..<200 { log.add(entry(UInt64(time))) }
        #expect(log.entries.map(\.number) == Array(72..<200))
        #expect(log.entries.last?.endedAt == 199)
        log.clear()
        #expect(log.entries.isEmpty)
        log.add(entry(7))
        #expect(log.entries.map(\.number) == [200])
    }
}
