// What programs cost quotas.

import KVBase
import LeaderCommands
import Testing

@Suite struct ProgramChargesTests {
    @Test(arguments: [
        (0, 1, 0), (1_999, 1, 0), (60_000, 1, 59), (9_000, 500, 0), (15_000, 0, 14), (9_999, 1, 0),
        (10_000, 1, 9), (40_000, 500, 0),
    ])
    func eachCommandHasPaidForOneMillisecond(microseconds: Int, commands: Int, expected: Int) {
        let time = Nanoseconds.microseconds(UInt64(microseconds))
        #expect(ProgramCharges.requests(for: time, commandCount: commands) == expected)
    }
}
