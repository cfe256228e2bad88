// The controller's side of data-backup.interval.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct UploadScheduleTests {
    @Test func aFlushShortensTheIntervalForAWhile() {
        var schedule = UploadSchedule()
        func interval(at seconds: UInt64, isAwaited: Bool = false) -> Nanoseconds? {
            let now = Instant.origin + .seconds(seconds)
            return schedule.update(configured: .seconds(30), isAwaited: isAwaited, now: now)
                ? schedule.current : nil
        }
        #expect(interval(at: 1) == .seconds(30))
        schedule.flush()
        #expect(interval(at: 2) == .seconds(1))
        #expect(interval(at: 11) == nil)
        #expect(interval(at: 12) == .seconds(30))
        #expect(interval(at: 13, isAwaited: true) == .seconds(1))
    }

    @Test func anUploaderIsReplacedOnlyBeyondTheInterval() throws {
        var options = ClusterSimulation.Options()
        options.backsUpData = true
        let simulation = ClusterSimulation(seed: 3, options)
        simulation.run(for: .seconds(12))
        simulation.operate(1, .configure(name: "data-backup.interval", value: "30s"))
        func uploader() -> Int? {
            simulation.shells.firstIndex {
                ($0.assignments ?? []).contains { $0.group == GroupID(1) }
            }
        }
        let first = try #require(uploader())
        simulation.faults[first].backupFailsSince = simulation.now
        simulation.run(for: .seconds(30))
        #expect(uploader() == first, "\(simulation.log.suffix(10))")
        simulation.run(for: .seconds(15))
        #expect(uploader() != first, "\(simulation.log.suffix(10))")
    }
}
