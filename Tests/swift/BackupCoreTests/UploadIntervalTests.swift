// A node's side of data-backup.interval.

import KVBase
import ReplicationCore
import ShardCore
import Testing

@testable import BackupCore

@Suite struct UploadIntervalTests {
    /// Applies one entry per second for a minute, and returns the seconds with an upload.
    private func uploads(interval: Nanoseconds?, eventAt: UInt64? = nil) -> [UInt64] {
        let group = GroupID(1)
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 0, memoryBytes: 1 << 30))
        tap.follow(
            [UploadAssignment(group: group, number: 1, stored: .none, storedTerm: .none)],
            interval: interval)
        return (UInt64(1)...60).filter { second in
            let now = Instant.origin + .seconds(100 + second)
            let event = RangeEvent(
                index: LogIndex(second), sequencer: Sequencer(endOf: second), table: TableID(1),
                range: .all, kind: .created(.range))
            let run = GroupRun(
                group: group, before: LogPosition(index: LogIndex(second - 1), term: .none),
                through: LogIndex(second), mark: Sequencer(endOf: second),
                events: second == eventAt ? [event] : [])
            tap.hold(run, at: now) { _ in }
            guard let shipment = tap.nextToSend(at: now) else { return false }
            tap.didSend(shipment, isStored: true, at: now)
            return true
        }
    }

    @Test func changesWaitForTheIntervalButRangeEventsDoNot() {
        #expect(uploads(interval: nil).count == 60)
        #expect(uploads(interval: .seconds(30)) == [1, 31])
        #expect(uploads(interval: .seconds(30), eventAt: 5) == [1, 5, 35])
    }
}
