import AdminAPI
import ControllerCore
import EventLoop
import KVBase
import ShardCore
import TelemetryCore

/// Handles `metrics.series`, from which the console draws its graphs.
struct SeriesVerbs {
    let context: AdminContext
    let health: HealthReporter

    /// The most lines in one graph, beyond which they cannot be distinguished.
    private static let linesMax = 8

    func showSeries(_ call: APICall<API.MetricSeries>) throws(DatabaseError) {
        let request = call.request
        guard request.since ?? 0 <= request.until ?? .max else {
            throw DatabaseError(.invalidRequest, "since must not be later than until")
        }
        guard request.byDaemon != true || request.node == nil else {
            throw DatabaseError(.invalidRequest, "byDaemon cannot be combined with node")
        }
        let now = context.core.loop.now
        let wallClock = Timestamp(milliseconds: EventLoop.wallClockMillis())
        let history = health.telemetry.series(
            of: try daemon(of: request), since: request.since.map { Timestamp(milliseconds: $0) },
            until: request.until.map { Timestamp(milliseconds: $0) }, now: now,
            wallClock: wallClock)
        var view = SeriesView(
            start: history.start.milliseconds, stepMillis: TelemetrySeries.stepMillis,
            now: wallClock.milliseconds, series: [:])
        for kind in SeriesKind.allCases {
            view.series["\(kind)"] = Self.numbers(history.points.map { $0[kind] }, of: kind)
        }
        if request.byDaemon == true {
            let kinds = SeriesKind.allCases.filter {
                ![.errors, .p50, .p999, .diskTotal].contains($0)
            }
            var daemons: [String: [SeriesView.Line]] = [:]
            for (kind, lines) in health.telemetry.lines(
                beside: history, of: kinds, limit: Self.linesMax, now: now, wallClock: wallClock)
            {
                daemons["\(kind)"] = lines.map {
                    SeriesView.Line(
                        name: $0.daemon.name, kind: $0.daemon.kind == .node ? "node" : "router",
                        values: Self.numbers($0.values, of: kind))
                }
            }
            view.daemons = daemons
        }
        call.succeed(view)
    }

    private static func numbers(_ values: [UInt64?], of kind: SeriesKind) -> [Double?] {
        let divisor: Double = kind == .requests || kind == .errors ? 1_000 : 1
        return values.map { $0.map { Double($0) / divisor } }
    }

    /// Returns the daemon that the request names, or nil for the whole cluster.
    private func daemon(of request: API.MetricSeries) throws(DatabaseError) -> DaemonName? {
        guard request.kind == nil || request.node != nil else {
            throw DatabaseError(.invalidRequest, "kind requires the argument node")
        }
        guard let name = request.node else { return nil }
        let candidates: [DaemonName] =
            switch request.kind {
            case nil: [.node(name), .router(name)]
            case "node": [.node(name)]
            case "router": [.router(name)]
            default: throw DatabaseError(.invalidRequest, "kind must be node or router")
            }
        guard let daemon = candidates.first(where: hasSeries) else {
            throw DatabaseError(
                .refused,
                "there is no \(request.kind ?? "node or router") named \(name.prefix(100))")
        }
        return daemon
    }

    /// Returns whether metrics can be requested for the daemon: it has a telemetry history, even as a former member, or
    /// it is a registered node or router.
    private func hasSeries(_ daemon: DaemonName) -> Bool {
        if health.telemetry.latest(of: daemon, now: context.core.loop.now) != nil { return true }
        return switch daemon.kind {
        case .node:
            context.core.controller?.nodes.elements.contains { $0.record.name == daemon.name }
                == true
        case .router:
            context.core.controller?.routers.all.contains { $0.identity.name == daemon.name }
                == true
        }
    }
}
