// What the daemons have in common from `main` to exit: settings, log, metrics, health, signals.

import AdminHTTP
import BuildInfo
import Configuration
import Cryptography
import EventLoop
import Glibc
import KVBase
import Metrics
import SecurityCore
import Synchronization
import SystemdSupport
import Threads

/// The process-wide services of a daemon: settings, log, metrics, health checks and shutdown.
/// `main` creates it once, before any thread exists; afterwards it is thread-safe.
///
/// ```
/// let daemon = DaemonContext.start(name: "kvnode", summary: "...", settings: [...])
/// ... start threads, register onStop, watch, addReadinessCheck ...
/// daemon.ready { "serving" }
/// daemon.runUntilStopped()
/// ```
public final class DaemonContext: Sendable {
    public let name: String
    public let log: Log
    public let metrics: MetricsRegistry
    let loader: SettingsLoader
    let health: HealthMonitor
    private let reporter = StatusReporter()
    private let validate: Validation
    private let arguments: [String]
    /// The settings at startup, which supply the values that a reload does not change.
    let initialSettings: Settings

    struct State {
        var settings: Settings
        var reloadHandlers: [@Sendable () -> Void] = []
        var stopHandlers: [@Sendable () -> Void] = []
        var adminServer: AdminServer?
        /// The pages that the daemon has added to the admin server, with their paths.
        var pages: [(path: String, page: @Sendable (AdminRequest) -> AdminResponse)] = []
        /// The HTTP handlers that respond asynchronously, by path.
        var deferredActions: [String: AdminServer.DeferredHandler] = [:]
        /// The handlers of POST requests, by path.
        var actions: [String: AdminServer.Handler] = [:]
        var security = SecurityState()
        var isOpenToOtherHosts = false
        var issuers = Issuers()
        var origins = OriginPolicy(hosts: [])
        var adminCertificate: AdminCertificate?
        var isStopping = false
        /// The id of the event loop thread that `serve` started.
        var loopThread: Int?
    }

    /// A check of the settings as a whole. It throws `invalidRequest` for settings that are valid alone but conflict,
    /// and returns warnings about settings that the daemon can still run with.
    public typealias Validation = @Sendable (Settings) throws(DatabaseError) -> [String]

    let state: Mutex<State>
    private let stopRequest = Latch<StopRequest>()

    private struct StopRequest: Sendable {
        let reason: String
        let exitCode: Int32
        var restarts = false
    }

    /// Reads the settings, opens the log, takes over the signals SIGTERM, SIGINT, SIGHUP and
    /// SIGPIPE, and raises the limit of open files. For invalid settings, `--help`, `--version` and
    /// `--check-config`, it prints the result and exits with 0, 2 (command line) or 78
    /// (configuration). Besides `settings`, every daemon has those of `CommonSettings`. `validate`
    /// checks the settings as a whole whenever they are read, and throws `.unauthenticated` if a
    /// secret is missing. `checkFiles` reads the files that only a start reads, and writes nothing;
    /// `--check-config` calls it.
    public static func start(
        name: String, summary: String, settings: [Setting],
        checkFiles: (Settings) throws(DatabaseError) -> Void, validate: @escaping Validation,
        arguments: [String] = CommandLine.arguments
    ) -> DaemonContext {
        let loader = SettingsLoader(
            program: name, version: BuildInfo.text, summary: summary,
            settings: settings + CommonSettings.all)
        // Validation reads stored files, so a wrong owner may be why it fails.
        var ownership: [String] = []
        do throws(ConfigurationError) {
            let environment = SettingsLoader.processEnvironment()
            switch try loader.load(arguments: arguments, environment: environment) {
            case .print(let text):
                writeAll(STDOUT_FILENO, text)
                exit(0)
            case .check(let settings):
                ownership = StateDirectories(settings, declared: loader.settings).problems
                // systemd 252 hides the credentials from ExecReload=, which gets MAINPID.
                let precedesReload = environment["MAINPID"] != nil
                let warnings = try check(settings, validate, seesSecrets: !precedesReload)
                if !precedesReload { try check(files: checkFiles, of: settings) }
                // systemd runs this check before each reload, so a success is not logged.
                if Log.isJournal(STDOUT_FILENO) { exit(0) }
                writeAll(STDOUT_FILENO, settings.report())
                for warning in warnings + ownership + settings.advice(loader.settings) {
                    writeAll(STDERR_FILENO, "\(name): warning: \(warning)\n")
                }
                exit(0)
            case .settings(let settings):
                let directories = StateDirectories(settings, declared: loader.settings)
                try directories.refuseOtherUsers()
                ownership = directories.problems
                let warnings = try check(settings, validate)
                if settings.listensOnIPv4Only(loader.settings) { AddressOrder.putIPv4First() }
                let daemon = DaemonContext(
                    loader: loader, settings: settings, validate: validate, arguments: arguments)
                daemon.send(warnings + ownership)
                return daemon
            }
        } catch {
            for message in error.messages + ownership {
                writeAll(STDERR_FILENO, "\(name): \(message)\n")
            }
            exit(error.exitCode.rawValue)
        }
    }

    private static func check(
        _ settings: Settings, _ validate: Validation, seesSecrets: Bool = true
    ) throws(ConfigurationError) -> [String] {
        do throws(DatabaseError) {
            try CommonSettings.check(settings)
            return try settings.warnings + validate(settings)
        } catch {
            // Only the running daemon sees the secrets, and it checks everything again when it reloads.
            if error.code == .unauthenticated, !seesSecrets { return [error.message] }
            throw refusal(error)
        }
    }

    private static func check(
        files: (Settings) throws(DatabaseError) -> Void, of settings: Settings
    ) throws(ConfigurationError) {
        do throws(DatabaseError) { try files(settings) } catch { throw refusal(error) }
    }

    /// The checks also read stored files, which may be damaged.
    private static func refusal(_ error: DatabaseError) -> ConfigurationError {
        ConfigurationError(
            [error.message], exitCode: error.fault == .damaged ? .storage : .configuration)
    }

    private init(
        loader: SettingsLoader, settings: Settings, validate: @escaping Validation,
        arguments: [String]
    ) {
        // Before any thread exists.
        ServiceManager.adopt()
        // Limit each look-up at a dead name server to one second instead of five, which is longer
        // than connection attempts wait.
        setenv("RES_OPTIONS", "timeout:1", 0)
        // A process that has re-executed itself would be called `exe`.
        NamedThread.nameThisThread(loader.program)
        name = loader.program
        self.loader = loader
        self.validate = validate
        self.arguments = arguments
        initialSettings = settings
        let log = Log(
            program: loader.program, format: CommonSettings.logFormat(settings),
            level: CommonSettings.logLevel(settings), burst: settings.integer("log.burst"))
        self.log = log
        metrics = MetricsRegistry()
        health = HealthMonitor(log: log.component("daemon"))
        state = Mutex(State(settings: settings))
        // Before any thread exists: all of them inherit the mask, and one waits for the signals.
        ProcessSignals.block()
        raiseFileLimit()
        CoreDumps.omitMemory()
        registerMetrics()
        startSignalThread()
        do throws(DatabaseError) {
            try reporter.start()
        } catch {
            fail(error)
        }
    }

    // MARK: Settings

    /// The most recently read settings. SIGHUP rereads them; those with `Setting.reloads` take
    /// effect then, and the others at the next start.
    public var settings: Settings { state.withLock { $0.settings } }

    /// Calls `handler` after each successful reload, on the signal thread, so it must not block. It
    /// is also called at once, in case a reload has already happened.
    func onReload(_ handler: @escaping @Sendable () -> Void) {
        state.withLock { $0.reloadHandlers.append(handler) }
        handler()
    }

    // MARK: Health

    /// Monitors a thread or other processing stage for stalls. `progress` returns a counter that increases while the
    /// stage works, or nil while it is idle. A stalled stage fails `/livez`, and systemd restarts the daemon. A slow
    /// disk, a lost majority or overload must not cause a restart, so the counter must keep increasing in those cases.
    public func watch(_ stage: String, progress: @escaping @Sendable () -> UInt64?) {
        health.watch(stage, progress: progress)
    }

    /// Like `watch`, for a stage that runs on the event loop that `serve` started. The daemon is not restarted while
    /// that thread waits for a disk in the kernel.
    public func watchOnLoop(_ stage: String, progress: @escaping @Sendable () -> UInt64?) {
        health.watch(stage, thread: state.withLock(\.loopThread), progress: progress)
    }

    func setLoopThread(_ thread: Int?) { state.withLock { $0.loopThread = thread } }

    /// Adds a readiness check, which returns nil if the daemon is ready and otherwise the reason.
    /// It runs on the admin server's thread.
    public func addReadinessCheck(_ name: String, _ check: @escaping @Sendable () -> String?) {
        health.addReadinessCheck(name, check)
    }

    // MARK: Life

    /// Reports startup progress to `systemctl status`, and to the log at most once a second. Any
    /// disk reads of the process extend the startup timeout.
    public func startupAdvanced(_ sentence: String) {
        guard reporter.startupAdvanced(sentence) else { return }
        log.component("daemon").info(sentence)
    }

    /// Ends startup, once the listeners accept connections. It notifies systemd, enables the checks
    /// of `/readyz`, and starts watching the stages. `status` gives the line that `systemctl
    /// status` shows; it is called every second, on a thread of its own, until the process ends.
    public func ready(status: @escaping @Sendable () -> String) {
        let home = StateDirectories(initialSettings, declared: loader.settings).home
        MemoryWatch.process.start(
            markerPath: home.map { "\($0)/running" }, log: log.component("daemon"))
        // Report readiness first, so that systemd gets no watchdog ping before it.
        reporter.ready(status)
        health.begin()
        log.component("daemon").notice(
            "ready", [LogField("version", BuildInfo.version), LogField("status", status())],
            event: .started)
    }

    /// Registers `handler` to run on the main thread when the daemon stops, in reverse order of
    /// registration. It may block for as long as a graceful stop takes.
    public func onStop(_ handler: @escaping @Sendable () -> Void) {
        state.withLock { $0.stopHandlers.append(handler) }
    }

    /// Requests a stop from any thread; the first request wins. `exitCode` is 1 for a failure.
    public func requestStop(reason: String, exitCode: Int32 = 0) {
        stopRequest.open(StopRequest(reason: reason, exitCode: exitCode))
    }

    /// Requests a stop after a failure. An error that a restart would repeat (`invalidRequest`)
    /// exits with code 78, so that the service manager does not retry.
    public func requestStop(after error: DatabaseError) {
        let isFinal = error.code == .invalidRequest
        requestStop(
            reason: error.message,
            exitCode: isFinal ? StartupExitCode.configuration.rawValue : 1)
    }

    /// Like `requestStop`, but then re-executes the program in this process with the same
    /// arguments, so that the service manager sees no exit.
    public func requestRestart(reason: String) {
        stopRequest.open(StopRequest(reason: reason, exitCode: 1, restarts: true))
    }

    /// Waits on the main thread for SIGTERM, SIGINT or `requestStop`, runs the stop handlers and
    /// ends the process.
    public func runUntilStopped() -> Never {
        let request = stopRequest.wait()
        let daemonLog = log.component("daemon")
        daemonLog.notice("stopping", [LogField("reason", request.reason)], event: .stopping)
        if request.restarts {
            ServiceManager.reloading()
        } else {
            reporter.stopping(reason: request.reason)
        }
        health.end()
        let (handlers, server) = state.withLock { state in
            state.isStopping = true
            return (state.stopHandlers, state.adminServer)
        }
        for handler in handlers.reversed() { handler() }
        server?.stop()
        MemoryWatch.process.stop()
        if request.restarts { reexecute(daemonLog) }
        daemonLog.notice("stopped", [LogField("exit_code", request.exitCode)], event: .stopped)
        // Other threads may still be releasing resources, so libraries' exit handlers must not run.
        fflush(nil)
        _exit(request.exitCode)
    }

    /// Re-executes the program. Returns only on failure.
    private func reexecute(_ log: ComponentLog) {
        log.notice("restarts")
        ServiceManager.restoreEnvironment()
        // Close all listeners, locks and connections, whichever code opened them.
        for descriptor in ProcessFiles.openDescriptors() where descriptor > STDERR_FILENO {
            _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC)
        }
        var words = CommandLine.arguments.map { strdup($0) }
        words.append(nil)
        execv("/proc/self/exe", &words)
        log.error(
            "the daemon cannot restart itself",
            [LogField("reason", String(cString: strerror(errno)))])
    }

    /// Logs a startup error and exits: with 65 (`StartupExitCode.storage`) for a disk and 78 for a setting, neither of
    /// which the service manager retries, and otherwise with 1. After a lack of space, descriptors, memory or threads,
    /// it instead waits and has the daemon start again.
    public func fail(_ error: DatabaseError) -> Never {
        if error.fault?.isTransient == true { wait(for: error) }
        let exitCode: Int32 =
            switch error.code {
            case .invalidRequest: StartupExitCode.configuration.rawValue
            case _ where error.fault != nil: StartupExitCode.storage.rawValue
            default: 1
            }
        // A denied access is reported like a broken disk.
        let ownership =
            error.fault == .broken
            ? StateDirectories(initialSettings, declared: loader.settings).problems : []
        fail(([error.message] + ownership).joined(separator: "; "), exitCode: exitCode)
    }

    /// How long a daemon that lacks resources waits before it re-executes itself to try starting again.
    private static let startInterval = Nanoseconds.seconds(2)
    /// How long a daemon that lacks resources, and cannot re-execute itself, waits before it exits for systemd to
    /// restart it. systemd gives up after 20 starts in 10 minutes.
    private static let restartInterval = Nanoseconds.seconds(30)

    private func wait(for lack: DatabaseError) -> Never {
        let daemonLog = log.component("daemon")
        daemonLog.error("cannot start yet: \(lack.message)", event: .startFailed)
        // Scripts may match this prefix, which is documented.
        _ = reporter.startupAdvanced("waits to start: \(lack.message)")
        // Re-executing would lose the listening sockets that the service manager passed in, which are closed by now.
        // Only a restart by the service manager provides them again.
        let canBeginAnew = ServiceManager.listeningSockets.isEmpty
        let pause = canBeginAnew ? Self.startInterval : Self.restartInterval
        if let request = stopRequest.wait(pause) {
            exit(request.exitCode)
        }
        // If the signal thread could not be created, no thread has consumed the signal.
        if ProcessSignals.isStopPending { exit(0) }
        if canBeginAnew { reexecute(daemonLog) }
        exit(1)
    }

    private func fail(_ message: String, exitCode: Int32) -> Never {
        log.component("daemon").error(message, event: .startFailed)
        reporter.failed(message)
        exit(exitCode)
    }

    // MARK: Internals

    private func startSignalThread() {
        let thread = Result { () throws(DatabaseError) in
            try NamedThread(name: "signals") { [self] in
                while true { handle(ProcessSignals.wait()) }
            }
        }
        if case .failure(let error) = thread { fail(error) }
    }

    private func handle(_ signal: Int32) {
        if signal == SIGHUP { return reload() }
        let isRepeated = state.withLock { $0.isStopping }
        if isRepeated {
            log.component("daemon").error("second signal received: exiting immediately")
            _exit(1)
        }
        requestStop(reason: signal == SIGTERM ? "SIGTERM" : "SIGINT")
    }

    /// Reads the settings again from all sources. Invalid settings change nothing.
    private func reload() {
        reporter.reload {
            do throws(ConfigurationError) {
                let environment = SettingsLoader.processEnvironment()
                let outcome = try loader.load(arguments: arguments, environment: environment)
                guard case .settings(let settings) = outcome else {
                    preconditionFailure(
                        "internal error: the daemon was started with a flag that only prints and exits"
                    )
                }
                send(try Self.check(settings, validate))
                let waiting = apply(settings)
                return waiting.isEmpty
                    ? nil : "needs a restart for: \(waiting.joined(separator: ", "))"
            } catch {
                health.recordReload(isGood: false)
                log.component("daemon").error(
                    "settings not reloaded: \(error)", event: .settingsRejected)
                return "reload failed, keeping the old settings: \(error)"
            }
        }
    }

    /// Applies the settings, and returns the changed ones that need a restart.
    private func apply(_ settings: Settings) -> [String] {
        let (changed, handlers) = state.withLock { state in
            defer { state.settings = settings }
            return (settings.changes(from: state.settings), state.reloadHandlers)
        }
        log.level = CommonSettings.logLevel(settings)
        log.burst = settings.integer("log.burst")
        for handler in handlers { handler() }
        health.recordReload(isGood: true)
        let waiting = settings.waiting(since: initialSettings)
        log.component("daemon").notice(
            "settings reloaded",
            [LogField("changed", changed.isEmpty ? "none" : changed.joined(separator: ","))],
            event: .settingsRead)
        if !waiting.isEmpty {
            let names = waiting.joined(separator: ", ")
            log.component("daemon").warning("settings that need a restart: \(names)")
        }
        return waiting
    }

    private func send(_ warnings: [String]) {
        for warning in warnings { log.component("daemon").warning(warning) }
    }

    private func raiseFileLimit() {
        var limit = rlimit()
        let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
        guard getrlimit(resource, &limit) == 0 else { return }
        limit.rlim_cur = limit.rlim_max
        setrlimit(resource, &limit)
        // Each time the kernel doubles the descriptor table of a process with threads, the caller waits for tens of
        // milliseconds. Growing it now spares the event loop that during the first burst of connections.
        let highest = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, Int32(min(limit.rlim_cur, 16_384)) - 1)
        if highest >= 0 { close(highest) }
        let wanted = settings.integer("limits.open-files")
        if limit.rlim_cur < wanted {
            log.component("daemon").warning(
                "the open file limit is below limits.open-files",
                [LogField("allowed", limit.rlim_cur), LogField("wanted", wanted)])
        }
    }

    private static func writeAll(_ descriptor: Int32, _ text: String) {
        var rest = Array(text.utf8)[...]
        while !rest.isEmpty {
            let written = rest.withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
            guard written > 0 else { return }
            rest = rest.dropFirst(written)
        }
    }
}
