import KVBase
import Metrics
import NodeCore
import Threads

/// Measures what background work uses and what it does to clients, and sets the limits of its accounts.
final class BackgroundPacing {
    private struct Totals {
        var now: Instant
        var processTime: Nanoseconds
        var loopWait: Nanoseconds
    }

    /// The CPU time of all background threads, which only a CPU quota limits.
    private let quota = SharedTimeAccount()
    /// The CPU time of copies, scans and scrubs.
    private let maintenance = SharedTimeAccount()
    private let vitals: any VitalsSource
    private let metrics: BackgroundIOMetrics
    private var cpu = BackgroundCPU()
    private var last: Totals?

    init(vitals: any VitalsSource, metrics: BackgroundIOMetrics) {
        (self.vitals, self.metrics) = (vitals, metrics)
    }

    /// Clients wait for long programs, so these do not yield to other clients beyond their lower priority.
    var programBudget: WorkerBudget { WorkerBudget(cpu: [quota]) }

    func makeDiskBudget() -> WorkerBudget {
        WorkerBudget(cpu: [quota, maintenance], disk: SharedTimeAccount())
    }

    /// Call it on the event loop every `BackgroundCPU.interval`, with the number of requests since the last call.
    func advance(requests: Int, disks: [Disk]) {
        let totals = Totals(
            now: .monotonic, processTime: vitals.processTime, loopWait: vitals.loopWait)
        guard let last = exchange(&last, with: totals) else { return }
        var measured = BackgroundCPU.Interval(length: totals.now - last.now)
        measured.requests = requests
        measured.loopWait = totals.loopWait - last.loopWait
        measured.maintenanceTime = maintenance.takeUsed()
        let backgroundTime = quota.takeUsed()
        measured.foregroundTime = totals.processTime - last.processTime - backgroundTime
        measured.quota = vitals.cpuQuota
        cpu.advance(measured)
        quota.setLimit(cpu.quotaLimit)
        maintenance.setLimit(cpu.maintenanceLimit)
        let limit = [cpu.quotaLimit, cpu.maintenanceLimit].compactMap(\.self).min()
        metrics.cpuLimit.set(Int64(clamping: limit ?? 0))
        for disk in disks {
            disk.scheduler.advance(
                length: measured.length, logLatency: disk.probes.takeMeanLogDelay(),
                hasClients: cpu.hasClients)
        }
    }
}
