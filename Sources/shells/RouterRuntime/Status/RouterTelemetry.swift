// The router's telemetry reports.

import Daemon
import KVBase
import RouterCore
import TelemetryCore

extension RouterLoop {
    func reportTelemetry(isLast: Bool = false) {
        tick()
        var report = TelemetryReport()
        report.isStopping = isLast
        report.connections = ResourceUsage(used: UInt64(sessionCount), limit: UInt64(sessionsMax))
        for case let session? in sessions {
            report.overdueRequests += session.requestsWaiting(over: TelemetryReport.overdueAfter)
        }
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

extension ClientSession {
    /// Reads and writes in flight for longer than `time`. Scans and table commands are left out: they may take long.
    func requestsWaiting(over time: Nanoseconds) -> UInt64 {
        var count: UInt64 = 0
        for offset in 0..<UInt32(ring.count) {
            let serial = ring.head &+ offset
            guard router.now - ring[serial].opened > time else { break }
            guard ring.isOpen(serial), let command = CommandID(rawValue: ring[serial].kind) else {
                continue
            }
            switch command.operationClass {
            case .get, .put, .delete: count += 1
            case .other: count += command == .exec ? 1 : 0
            case .list, .table: break
            }
        }
        return count
    }
}
