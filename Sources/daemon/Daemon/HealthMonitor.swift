import AdminHTTP
import EventLoop
import Glibc
import KVBase
import Metrics
import Synchronization
import SystemdSupport
import Threads

/// Decides a daemon's liveness and readiness, and pings systemd's watchdog. A dedicated thread checks that each watched
/// stage, such as the event loop, makes progress.
final class HealthMonitor: Sendable {
    private struct Stage {
        let name: String
        let thread: Int?
        let progress: @Sendable () -> UInt64?
        var lastValue: UInt64?
        /// When the stage last advanced or was idle.
        var lastAdvance: Instant
    }

    private struct State {
        var stages: [Stage] = []
        var checks: [(name: String, check: @Sendable () -> String?)] = []
        var isReady = false
        var isEnding = false
        var hasThread = false
        var stalled: [String] = []
        var hasTriggered = false
        var reloadTime: Double = 0
        var isReloadGood = true
    }

    /// The interface to systemd's watchdog, which restarts the daemon if pings stop or `trigger` is called.
    struct Watchdog: Sendable {
        /// The time within which the watchdog expects a ping.
        var interval: Nanoseconds
        var ping: @Sendable () -> Void
        var trigger: @Sendable () -> Void

        /// Returns systemd's watchdog, if it is enabled.
        static func ofServiceManager() -> Watchdog? {
            ServiceManager.watchdogInterval.map {
                Watchdog(
                    interval: $0, ping: ServiceManager.watchdogPing,
                    trigger: ServiceManager.watchdogTrigger)
            }
        }
    }

    private let state = Mutex(State())
    private let log: ComponentLog
    private let watchdog: Watchdog?

    init(log: ComponentLog, watchdog: Watchdog? = .ofServiceManager()) {
        self.log = log
        self.watchdog = watchdog
        recordReload(isGood: true)
    }

    /// The time between checks: a quarter of systemd's interval, and at most a second.
    private var period: Nanoseconds {
        let second = Nanoseconds.seconds(1)
        guard let watchdog else { return second }
        return min(second, Nanoseconds(max(1_000_000, watchdog.interval.count / 4)))
    }

    /// The time without progress after which a stage counts as stalled. It exceeds a loop's
    /// heartbeat, and allows for a machine that is short of processors.
    private var stallTimeout: Nanoseconds {
        max(.seconds(5), Nanoseconds((watchdog?.interval ?? .zero).count / 4))
    }

    // MARK: Registration

    /// Starts watching a stage. `thread` is the id of the thread that runs it, if it has one.
    func watch(
        _ name: String, thread: Int? = nil, progress: @escaping @Sendable () -> UInt64?
    ) {
        let now = Self.now()
        state.withLock {
            $0.stages.append(
                Stage(name: name, thread: thread, progress: progress, lastAdvance: now))
        }
    }

    func addReadinessCheck(_ name: String, _ check: @escaping @Sendable () -> String?) {
        state.withLock { $0.checks.append((name, check)) }
    }

    func register(in metrics: MetricsRegistry) {
        metrics.collector(
            "kv_stage_last_progress_timestamp_seconds", .gauge,
            "When a processing stage monitored by the watchdog last made progress or was idle,"
                + " in seconds since 1970."
        ) { [self] in
            let now = Self.now()
            let wallClock = Double(EventLoop.wallClockNanoseconds()) / 1e9
            return state.withLock(\.stages).map { stage in
                MetricSample(
                    labels: [MetricLabel("stage", stage.name)],
                    value: wallClock - Double((now - stage.lastAdvance).count) / 1e9)
            }
        }
        metrics.gauge(
            "kv_config_last_reload_successful",
            "1 if the settings were last loaded successfully."
        ) { [self] in state.withLock(\.isReloadGood) ? 1 : 0 }
        metrics.gauge(
            "kv_config_last_reload_success_timestamp_seconds",
            "When the settings were last loaded successfully, in seconds since 1970."
        ) { [self] in state.withLock(\.reloadTime) }
        metrics.gauge("kv_ready", "1 while /readyz succeeds.") { [self] in
            reasonsNotReady().isEmpty ? 1 : 0
        }
    }

    func recordReload(isGood: Bool) {
        let time = Double(EventLoop.wallClockNanoseconds()) / 1e9
        state.withLock {
            $0.isReloadGood = isGood
            if isGood { $0.reloadTime = time }
        }
    }

    // MARK: Life

    /// Marks startup as complete, and starts the thread that checks the watched stages for stalls.
    func begin() {
        let now = Self.now()
        let startsThread = state.withLock { state in
            state.isReady = true
            for index in state.stages.indices { state.stages[index].lastAdvance = now }
            defer { state.hasThread = true }
            return !state.hasThread
        }
        guard startsThread else { return }
        do throws(DatabaseError) {
            _ = try NamedThread(name: "watchdog") { [self] in
                while look(at: Self.now()) { Self.sleep(period) }
            }
        } catch {
            log.error("cannot start the watchdog thread: \(error.message)")
        }
    }

    /// Begins the shutdown, during which the daemon is not ready and stages need not make progress.
    func end() {
        state.withLock { state in
            state.isReady = false
            state.isEnding = true
            state.stalled = []
        }
    }

    /// Checks every watched stage for progress, logs new stalls, and pings or triggers systemd's watchdog. Returns
    /// false once the daemon has begun to stop.
    func look(at now: Instant) -> Bool {
        // The closures are foreign code: they run outside of the lock.
        let stages = state.withLock(\.stages)
        let values = stages.map { $0.progress() }
        let stallTimeout = stallTimeout
        let (isEnding, before, stalled) = state.withLock { state in
            for (index, value) in values.enumerated() {
                if value == nil || value != state.stages[index].lastValue {
                    state.stages[index].lastAdvance = now
                }
                state.stages[index].lastValue = value
            }
            let before = state.stalled
            let stalled =
                state.isEnding
                ? [] : state.stages.filter { now - $0.lastAdvance > stallTimeout }
            state.stalled = stalled.map(\.name)
            return (state.isEnding, before, stalled)
        }
        for stage in stalled where !before.contains(stage.name) {
            log.error(
                "watchdog: a processing stage is stalled", [LogField("stage", stage.name)],
                event: .stageStalled)
        }
        // During a shutdown, the service manager's stop timeout catches a hang instead.
        if let watchdog { send(watchdog, stalled, at: now) }
        return !isEnding
    }

    /// Pings systemd's watchdog if no stage is stalled, and triggers a restart once a stage has been stalled for the
    /// watchdog's interval. A stage that waits in the kernel for a disk fails `/livez`, but is ignored here, because a
    /// restart would not make the disk faster.
    private func send(_ watchdog: Watchdog, _ stalled: [Stage], at now: Instant) {
        let stuck = stalled.filter { stage in
            guard let thread = stage.thread else { return true }
            return ThreadState.read(thread)?.state != "D"
        }
        guard !stuck.isEmpty else { return watchdog.ping() }
        guard stuck.contains(where: { now - $0.lastAdvance >= watchdog.interval }) else { return }
        let isFirst = state.withLock { state in
            defer { state.hasTriggered = true }
            return !state.hasTriggered
        }
        guard isFirst else { return }
        dump(at: now)
        watchdog.trigger()
    }

    /// Logs the details needed to diagnose a stall afterwards.
    private func dump(at now: Instant) {
        for stage in state.withLock(\.stages) {
            let age = Double((now - stage.lastAdvance).count) / 1e9
            log.error(
                "watchdog: stage status at the time of the stall",
                [
                    LogField("stage", stage.name), LogField("seconds_without_progress", age),
                    LogField("progress", stage.lastValue.map { "\($0)" } ?? "idle"),
                ])
        }
        for thread in ThreadState.all() {
            log.error(
                "watchdog: thread status at the time of the stall",
                [
                    LogField("thread", thread.name), LogField("thread_id", thread.id),
                    LogField("thread_state", thread.state), LogField("waits_in", thread.waitsIn),
                ])
        }
        log.error("watchdog: the daemon is stalled; asking the service manager to restart it")
    }

    // MARK: Pages

    func livePage() -> AdminResponse {
        let stalled = state.withLock(\.stalled)
        return Self.page("live", stalled.map { "\($0): no progress" })
    }

    func readyPage() -> AdminResponse { Self.page("ready", reasonsNotReady()) }

    /// The watched stages and when each last advanced or was idle.
    func stagesPage() -> AdminResponse {
        let now = Self.now()
        let stages = state.withLock(\.stages).map { stage in
            let age = (now - stage.lastAdvance).count / 1_000_000
            let value = stage.lastValue.map(String.init) ?? "null"
            return "{\"stage\":\(JSONText.quoted(stage.name)),\"progress\":\(value)"
                + ",\"age_ms\":\(age)}"
        }
        return .json("{\"stages\":[\(stages.joined(separator: ","))]}\n")
    }

    /// The reasons for which `/readyz` fails; empty if the daemon is ready.
    func reasonsNotReady() -> [String] {
        let (isReady, isEnding, checks, stalled) = state.withLock {
            ($0.isReady, $0.isEnding, $0.checks, $0.stalled)
        }
        var reasons = stalled.map { "\($0): no progress" }
        if isEnding {
            reasons.append("stopping")
        } else if !isReady {
            reasons.append("starting")
        }
        for (name, check) in checks {
            if let reason = check() { reasons.append("\(name): \(reason)") }
        }
        return reasons
    }

    private static func page(_ word: String, _ reasons: [String]) -> AdminResponse {
        let list = reasons.map(JSONText.quoted).joined(separator: ",")
        return .json(
            "{\"\(word)\":\(reasons.isEmpty),\"reasons\":[\(list)]}\n",
            status: reasons.isEmpty ? 200 : 503)
    }

    private static func now() -> Instant { Instant(systemClock: CLOCK_MONOTONIC) }

    private static func sleep(_ duration: Nanoseconds) {
        var time = timespec(
            tv_sec: Int(duration.count / 1_000_000_000),
            tv_nsec: Int(duration.count % 1_000_000_000))
        nanosleep(&time, nil)
    }
}
