import EventLoop
import KVBase
import Metrics
import NodeCore
import Testing

@testable import NodeRuntime

@Suite struct DiskSchedulerTests {
    /// Runs the loop until something that `prepare` arranged stops it.
    private func run(_ prepare: (DiskScheduler, EventLoop) -> Void) throws {
        let loop = try EventLoop()
        let metrics = BackgroundIOMetrics(MetricsRegistry()).register(disk: "data")
        let scheduler = DiskScheduler(
            scrubLimit: 32 << 20, workers: WorkerBudget(cpu: []), metrics: metrics)
        scheduler.attach(loop)
        prepare(scheduler, loop)
        loop.schedule(after: .seconds(60)) { loop.stop() }
        loop.run()
        scheduler.close()
    }

    @Test func grantsComeLaterByPriorityAndThenByArrival() throws {
        var order: [String] = []
        try run { scheduler, loop in
            let cancelled = scheduler.request(.move) { _ in order.append("cancelled") }
            scheduler.request(.move) { _ in
                order.append("first")
                scheduler.request(.move) { _ in
                    order.append("again")
                    loop.stop()
                }
            }
            scheduler.request(.move) { _ in order.append("second") }
            scheduler.request(.repair) { _ in order.append("repair") }
            cancelled.cancel()
            #expect(order.isEmpty && !scheduler.isReady(.move) && scheduler.isReady(.scan))
        }
        #expect(order == ["repair", "first", "second", "again"])
    }

    @Test func aNewLimitWakesAWaitingRequest() throws {
        var granted = 0
        try run { scheduler, loop in
            scheduler.setLimit(4 << 10)
            scheduler.charge(.move, bytes: 8 << 20)
            scheduler.request(.move) { grant in
                granted = grant.bytes
                loop.stop()
            }
            scheduler.request(.scan) { _ in scheduler.setLimit(16 << 20) }
        }
        #expect(granted == 1 << 20)
    }

    @Test func closingReleasesTheCallbacks() throws {
        var waiting: IORequest?
        try run { scheduler, loop in
            scheduler.setLimit(4 << 10)
            scheduler.charge(.move, bytes: 8 << 20)
            waiting = scheduler.request(.move) { _ in Issue.record("granted too early") }
            scheduler.request(.scan) { _ in loop.stop() }
        }
        #expect(waiting?.isWaiting == false)
    }
}
