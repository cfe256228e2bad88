import Daemon
import KVBase
import RouterCore
import TelemetryCore

extension RouterLoop {
    func reportTelemetry(isLast: Bool = false) {
        router.tick()
        var report = TelemetryReport()
        report.isStopping = isLast
        report.hidesNames = !options.exportsNames
        report.connections = ResourceUsage(
            used: UInt64(router.clients.count), limit: UInt64(sessionsMax))
        report.overdueRequests = router.clients.requestsWaiting(over: TelemetryReport.overdueAfter)
        router.reportLatencies()
        let statistics = router.statistics
        let counts = ResponseHistory.Counts(statistics, options.requestDurations)
        var totals = TelemetryTotals()
        // Commands that the router rejects by itself would dilute the error ratio. Some client libraries send an
        // unsupported one on every reconnect.
        let rejected = statistics[.other, .invalid] + statistics.quotaRefusals
        totals.requests =
            counts.commands - min(counts.commands, rejected) + statistics.abandonedRequests
        totals.errors =
            counts.errors - min(counts.errors, statistics.quotaRefusals)
            + statistics.abandonedRequests
        totals.latencies = counts.durations
        telemetry.add(report, totals: totals, slowest: slowestRequest)
        slowestRequest = .zero
        controllers.sendTelemetry()
    }
}
