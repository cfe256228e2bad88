// What `DaemonContext` is to a real daemon: settings, log, metrics and signals.

import Configuration
import EventLoop
import KVBase
import Metrics
import SimulatedHosts
import SystemdSupport

@testable import Daemon

/// What one incarnation of a daemon is started with.
public struct DaemonEnvironment {
    public let loop: EventLoop
    public let settings: Settings
    public let log: Log
    public let metrics: MetricsRegistry
}

/// Runs a production service in a simulated process.
public final class DaemonHost<Service: LoopService> {
    public let process: SimulatedProcess
    /// By the names in docs/reference/settings.md. A change takes effect at the next start.
    public var settings: [String: String]
    /// Nil while the process is not running.
    public private(set) var service: Service?
    private let loader: SettingsLoader
    private let recorder: Recorder
    private let log: CapturedLog
    private var metrics: MetricsRegistry?

    /// `declarations`: the daemon's own settings, without those common to all daemons.
    public init(
        process: SimulatedProcess, declarations: [Setting], settings: [String: String],
        recorder: Recorder
    ) {
        self.process = process
        // Simulated hosts have addresses of their own, and no certificates.
        self.settings = settings.merging(["security.mode": "open"]) { own, _ in own }
        self.recorder = recorder
        loader = SettingsLoader(
            program: "daemon", version: "", summary: "", settings: declarations + CommonSettings.all
        )
        log = CapturedLog(recorder: recorder)
    }

    /// The latest messages of all incarnations, oldest first.
    public var logRecords: [LogRecord] { log.records }

    func observeLog(_ observer: @escaping (LogRecord) -> Void) { log.observer = observer }

    /// Does nothing if the process is running. An error fails the run.
    public func start(_ make: (DaemonEnvironment) throws -> Service) {
        guard !process.isRunning, let settings = parseSettings() else { return }
        let metrics = MetricsRegistry()
        let log = Log(program: process.name, level: CommonSettings.logLevel(settings)) { [log] in
            log.append($0)
        }
        do {
            try process.start { loop in
                service = try make(
                    DaemonEnvironment(loop: loop, settings: settings, log: log, metrics: metrics))
                self.metrics = metrics
                process.onExit { [self] exit in
                    if exit == .stopped { service?.close() }
                    self.metrics = nil
                    service = nil
                }
            }
        } catch {
            recorder.fail(.service, "\(process.name) did not start: \(error)")
        }
    }

    /// SIGTERM. The process runs on until the service has stopped its loop.
    public func stop() { signal { $0.stop() } }

    public func crash() { process.crash() }

    /// Changes settings and sends SIGHUP.
    public func reload(_ changes: [String: String]) {
        settings.merge(changes) { $1 }
        if let settings = parseSettings() { signal { $0.reload(settings) } }
    }

    /// The sum of the series of `/metrics` with this name and these labels; nil if there is none.
    public func metric(_ name: String, _ labels: [String: String] = [:]) -> Double? {
        guard let metrics else { return nil }
        let page = process.inspect { metrics.render() }
        let values = page.split(separator: UInt8(ascii: "\n")).compactMap { line -> Double? in
            guard line.starts(with: name.utf8) else { return nil }
            let fields = String(decoding: line, as: UTF8.self).split { "{,} ".contains($0) }
            guard fields[0] == name, labels.allSatisfy({ fields.contains("\($0)=\"\($1)\"") })
            else { return nil }
            return fields.last.flatMap { Double($0) }
        }
        return values.isEmpty ? nil : values.reduce(0, +)
    }

    /// Through the loop, so that a paused process handles it only once it resumes.
    private func signal(_ handler: @escaping (Service) -> Void) {
        guard let service else { return }
        process.loop.schedule(after: .zero) { handler(service) }
    }

    private func parseSettings() -> Settings? {
        let flags = settings.map { name, value in
            "\(loader.settings.first { $0.name == name }?.flag ?? "--\(name)")=\(value)"
        }
        do {
            let outcome = try loader.load(
                arguments: [loader.program] + flags.sorted(), environment: [:])
            guard case .settings(let parsed) = outcome else {
                preconditionFailure("not all of \(flags) are settings")
            }
            return parsed
        } catch {
            recorder.fail(.service, "invalid settings of \(process.name): \(error)")
            return nil
        }
    }
}

/// `@unchecked`: a simulation has one thread.
private final class CapturedLog: @unchecked Sendable {
    private static let recordsMax = 20_000

    private(set) var records: [LogRecord] = []
    var observer: ((LogRecord) -> Void)?
    private let recorder: Recorder

    init(recorder: Recorder) { self.recorder = recorder }

    func append(_ record: LogRecord) {
        if records.count == Self.recordsMax { records.removeFirst(Self.recordsMax / 2) }
        records.append(record)
        recorder.trace("\(record.program): \(record.level.name): \(record.words)")
        observer?(record)
    }
}
