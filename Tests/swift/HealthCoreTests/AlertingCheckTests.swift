// When the absence of Alertmanager's heartbeat is reported.

import HealthCore
import KVBase
import Testing

@Suite struct AlertingCheckTests {
    /// Returns the minutes with a finding, given the number of heartbeats so far at each minute.
    private func minutesReported(_ counts: [UInt64], machines: Int = 3) -> [Int] {
        var check = AlertingCheck()
        return counts.indices.filter { minute in
            let now = Instant.origin + .seconds(UInt64(1_000 + 60 * minute))
            let finding = check.finding(.init(count: counts[minute]), machines: machines, now: now)
            #expect(finding == nil || finding?.state == .healthy)
            return finding?.code == .noAlerting
        }
    }

    @Test func silenceIsReportedUntilTheNextHeartbeat() {
        #expect(minutesReported([0, 0, 0, 0, 0, 0, 0, 1, 1]) == [5, 6])
        #expect(minutesReported([1, 2, 2, 2, 2, 2, 2, 3]) == [6])
        #expect(minutesReported([1, 1, 2, 2, 3, 3, 4, 4, 5]) == [])
    }

    @Test func aFailingReceiverIsReportedWhileTheHeartbeatsSaySo() {
        var check = AlertingCheck()
        let failing = AlertingCheck.Heartbeats(count: 1, failing: ["email"])
        let finding = check.finding(failing, machines: 1, now: .origin)
        #expect(finding?.severity == .risk && finding?.text.contains("by email") == true)
        let later = Instant.origin + AlertingCheck.silenceMax
        #expect(check.finding(failing, machines: 1, now: later)?.text.hasSuffix("stopped") == true)
        #expect(check.finding(.init(count: 2), machines: 1, now: later) == nil)
    }

    @Test func aSingleMachineIsReportedOnlyAfterAHeartbeat() {
        #expect(minutesReported([0, 0, 0, 0, 0, 0, 0], machines: 1) == [])
        #expect(minutesReported([0, 1, 1, 1, 1, 1, 1], machines: 1) == [6])
    }
}
