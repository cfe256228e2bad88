// The forecast for the disks of the whole cluster.

import HealthCore
import TelemetryCore
import Testing

@Suite struct CapacityCheckTests {
    /// In GiB, on disks of 1,000 GiB that are 40 % full.
    private func finding(perDay: UInt64?, own: UInt64 = 400) -> Finding? {
        CapacityCheck.finding(
            space: ResourceUsage(used: 400 << 30, limit: 1_000 << 30), dataBytes: own << 30,
            bytesPerDay: perDay.map { $0 << 30 })
    }

    @Test func itSaysWhenAndHowMuchToAdd() throws {
        let found = try #require(finding(perDay: 100))
        #expect(found.text.hasSuffix("grow by 100 GiB a day, and will be full in 6 days"))
        // 3,400 GiB are 70 % of 4,858.
        #expect(found.advice.contains("3858 GiB"))
    }

    @Test func severityFollowsTheTimeLeft() {
        let rates: [UInt64?] = [nil, 0, 20, 21, 85, 86, 1 << 33]
        #expect(
            rates.map { finding(perDay: $0)?.severity }
                == [nil, nil, nil, .notice, .notice, .warning, .warning])
    }

    @Test func theFilesOfOtherProgramsAreNoReasonToAddNodes() {
        #expect(finding(perDay: 100, own: 39) == nil)
    }
}
