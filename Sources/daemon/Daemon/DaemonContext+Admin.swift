// A daemon's admin server: metrics, health checks and debug pages.

import AdminHTTP
import BuildInfo
import Compression
import Configuration
import EventLoop
import KVBase
import Metrics
import Synchronization
import SystemdSupport

extension DaemonContext {
    /// Adds a page under `/debug/`. Call it before `startAdmin`. `page` runs on the admin server's thread and must not
    /// block, so it can only show what the event loop last published.
    public func addDebugPage(
        _ name: String, _ page: @escaping @Sendable (AdminRequest) -> AdminResponse
    ) {
        addPage("/debug/\(name)", page)
    }

    /// Adds a page at `path` to the admin server. Call it before `startAdmin`. The page needs no authentication, unless
    /// `AdminAccess` has a rule for its path, as for `/debug/` and `/targets/`.
    public func addPage(
        _ path: String, _ page: @escaping @Sendable (AdminRequest) -> AdminResponse
    ) {
        state.withLock { $0.pages.append((path, page)) }
    }

    /// Adds an HTTP handler that may respond later, from another thread. Unlike with `addAction`, the handler must
    /// check access itself.
    public func addDeferredAction(_ path: String, _ action: @escaping AdminServer.DeferredHandler) {
        state.withLock { $0.deferredActions[path] = action }
    }

    /// Adds a handler for POST requests. It is public, unless `AdminAccess` has a rule for its path.
    public func addAction(
        _ path: String, _ action: @escaping @Sendable (AdminRequest) -> AdminResponse
    ) {
        state.withLock { $0.actions[path] = action }
    }

    /// Starts the admin server at `listen.admin`, if that is set, and returns its port. Call it early in startup, so
    /// that a long recovery can be watched.
    @discardableResult
    public func startAdmin() throws(DatabaseError) -> UInt16? {
        guard let address = try settings.address("listen.admin") else { return nil }
        var actions = state.withLock(\.actions)
        actions["/debug/log"] = { [self] in changeLogLevel($0) }
        let server = try AdminServer(
            address: address, form: settings.boolean("admin.tls") ? .secure : .plain,
            handlers: adminPages().mapValues(guarded), actions: actions.mapValues(guarded),
            deferredActions: state.withLock(\.deferredActions))
        let isStopping = state.withLock { state in
            state.adminServer = server
            return state.isStopping
        }
        if isStopping { server.stop() }
        installAdminCertificate()
        log.component("daemon").info(
            "admin HTTP is listening",
            [LogField("host", server.address.host), LogField("port", server.port)])
        return server.port
    }

    private func adminPages() -> [String: AdminServer.Handler] {
        let (metrics, health) = (metrics, health)
        var pages: [String: AdminServer.Handler] = [:]
        pages["/metrics"] = { Self.metricsPage(metrics, $0) }
        pages["/livez"] = { _ in health.livePage() }
        pages["/readyz"] = { _ in health.readyPage() }
        pages["/debug/settings"] = { [self] _ in settingsPage() }
        pages["/debug/log"] = { [self] _ in logPage() }
        pages["/debug/stages"] = { _ in health.stagesPage() }
        let added = state.withLock(\.pages)
        for (path, page) in added { pages[path] = page }
        let list = pages.keys.filter { $0.hasPrefix("/debug/") }.sorted()
        let index = list.map(JSONText.quoted).joined(separator: ",")
        for path in ["/debug", "/debug/"] {
            pages[path] = { _ in .json("{\"pages\":[\(index)]}\n") }
        }
        // A folder with a page of its own lists what is in it.
        let others = added.map(\.path).filter { path in
            let folder = path[...(path.lastIndex(of: "/") ?? path.startIndex)]
            return !path.hasPrefix("/debug/")
                && (folder == path[...] || pages[String(folder)] == nil)
        }
        let everything = (["/metrics", "/livez", "/readyz"] + list + others)
            .joined(separator: "\n")
        pages["/"] = { [name] _ in .text("\(name) \(BuildInfo.text)\n\(everything)\n") }
        return pages
    }

    /// Renders the metrics in the format and encoding that the client prefers.
    static func metricsPage(
        _ metrics: MetricsRegistry, _ request: AdminRequest
    ) -> AdminResponse {
        let format = MetricsFormat.negotiated(accept: request.field("Accept"))
        let page = metrics.render(format)
        if MetricsFormat.admitsGzip(request.field("Accept-Encoding")),
            let small = Gzip.compress(page)
        {
            return AdminResponse(
                contentType: format.contentType, contentEncoding: "gzip", body: small)
        }
        return AdminResponse(contentType: format.contentType, body: page)
    }

    private func settingsPage() -> AdminResponse {
        let waiting = settings.waiting(since: initialSettings)
        let lines = settings.lines.map { line in
            let value = line.value.map(JSONText.quoted) ?? "null"
            return "{\"name\":\(JSONText.quoted(line.name)),\"value\":\(value)"
                + ",\"origin\":\(JSONText.quoted(line.origin.description))"
                + ",\"needs_restart\":\(waiting.contains(line.name))}"
        }
        return .json("{\"settings\":[\(lines.joined(separator: ","))]}\n")
    }

    private func logPage() -> AdminResponse {
        .json("{\"level\":\"\(log.level.name)\",\"burst\":\(log.burst)}\n")
    }

    /// Handles `POST /debug/log?level=debug` by setting the log level. The new level lasts until the next change,
    /// reload or restart.
    private func changeLogLevel(_ request: AdminRequest) -> AdminResponse {
        guard let level = request.parameter("level").flatMap({ LogLevel(name: $0) }) else {
            let names = LogLevel.allCases.map(\.name).joined(separator: ", ")
            return .text("level must be one of \(names)\n", status: 400)
        }
        let before = log.level
        // Log at the more verbose level, or the change would hide itself.
        log.level = max(before, level)
        log.component("daemon").notice(
            "log level changed", [LogField("from", before.name), LogField("to", level.name)],
            event: .logLevelChanged)
        log.level = level
        return logPage()
    }

    func registerMetrics() {
        ProcessMetrics.register(in: metrics)
        MemoryWatch.process.register(in: metrics)
        metrics.registerRendering()
        metrics.info(
            "kv_build_info", "Version and build information of the running program.",
            MetricLabel("program", name),
            MetricLabel("version", BuildInfo.version),
            MetricLabel("revision", BuildInfo.revision))
        metrics.gauge(
            "kv_level_highest", "The highest cluster format version that this program supports."
        ) {
            Double(FormatVersion.highest.rawValue)
        }
        for level in LogLevel.allCases {
            let label = MetricLabel("level", level.name)
            metrics.counter("kv_log_messages_total", "Log messages written.", label) {
                [log] in Double(log.count(level))
            }
            metrics.counter(
                "kv_log_messages_dropped_total",
                "Log messages dropped by the rate limit or because the log output was blocked.",
                label
            ) { [log] in Double(log.countLeftOut(level)) }
        }
        health.register(in: metrics)
    }

    /// Registers the metrics of the daemon's event loop.
    func registerLoop(_ progress: LoopProgress) {
        metrics.counter(
            "kv_loop_busy_seconds_total",
            "Time that the event loop spent working rather than waiting."
        ) { Double(progress.busyNanoseconds) / 1e9 }
        metrics.counter("kv_loop_turns_total", "Event loop iterations.") {
            Double(progress.turns)
        }
    }
}
