// The production `ControllerServer` in a simulated process, with its metadata log on a simulated device.

import ControllerCore
import EventLoop
import KVBase
import MetadataCore
import MetadataStore
import ReplicatedLog
import ReplicationCore
import ShardCore
import SimulatedHosts
import SystemdSupport
import Trust

@testable import ControllerRuntime

public final class SimulatedController {
    /// What no setting of the daemon can change. The same for all controllers of a cluster.
    public struct Options: Sendable {
        /// Metadata snapshots are written, and sent to lagging controllers, after a few kilobytes.
        public var smallLimits = false
        /// Moved shards are released, upgrades finalized and recovered nodes trusted within a second.
        public var shortDelays = false
        /// A new cluster stays at this format version until `upgrade.hold` is turned off.
        public var initialFormat = FormatVersion.highest

        public init() {}
    }

    public static let port: UInt16 = 7300

    public let process: SimulatedProcess
    public let address: SocketAddress
    /// Holds the log. Snapshots and the identity are files, which are replaced atomically.
    public let device: SimulatedDevice
    let daemon: DaemonHost<ControllerServer>
    let logFile: SimulatedLogFile

    private let directory: String
    private let isAlone: Bool
    private let options: Options
    private let invariants: MetadataInvariants
    private let recorder: Recorder
    private var isWatching = false
    private var isKillPoint: ((OperationRecord) -> Bool)?

    /// `peers`: all initial controllers, including this one. The parent of `directory` must exist.
    public init(
        process: SimulatedProcess, peers: [SimulatedProcess], directory: String,
        settings: [String: String] = [:], options: Options = Options(),
        invariants: MetadataInvariants, recorder: Recorder
    ) {
        self.process = process
        (self.directory, isAlone) = (directory, peers.count == 1)
        self.options = options
        self.invariants = invariants
        self.recorder = recorder
        address = process.address(port: Self.port)
        device = SimulatedDevice(process: process)
        logFile = SimulatedLogFile(device, segmentBytes: 2 << 10)
        let defaults = [
            "name": process.name, "data": directory, "listen.rpc": address.description,
            "peers": peers.map { "\($0.name)=\($0.address(port: Self.port))" }.joined(
                separator: ","),
        ]
        daemon = DaemonHost(
            process: process, declarations: ControllerMain.settings,
            settings: defaults.merging(settings) { $1 }, recorder: recorder)
    }

    // MARK: State

    var server: ControllerServer? { daemon.service }

    /// It is not paused, and holds the metadata group's lease.
    public var isActive: Bool {
        guard let server, server.peers.metadataRaft?.replica?.isServing == true, !process.isPaused
        else {
            return false
        }
        return process.inspect { server.core.isActive }
    }

    /// It has found that its metadata went back in time.
    public var isHalted: Bool { server?.core.haltReason != nil }

    /// Nil on a standby.
    public var core: Controller? { server?.core.controller }

    public var logRecords: [LogRecord] { daemon.logRecords }

    public func metric(_ name: String, _ labels: [String: String] = [:]) -> Double? {
        daemon.metric(name, labels)
    }

    // MARK: Lifecycle and faults

    public func start() {
        daemon.start { environment in
            let settings = try makeSettings(environment)
            try DurableFile.createDirectory(settings.dataDirectory)
            let registry = environment.metrics
            let fail = { [recorder, name = process.name] (reason: String) in
                recorder.fail(.metadata, "\(name) failed: \(reason)")
            }
            let server = try ControllerServer(
                settings: settings, credentials: Credentials(settings.keyring),
                loop: environment.loop,
                log: environment.log.component("controller"), metrics: ControllerMetrics(registry),
                raftMetrics: MetadataRaftMetrics(registry),
                backupMetrics: BackupMetrics(registry),
                pages: ControllerPages(), registry: registry, reexecute: fail
            ) { fail($0.message) }
            observe(server)
            process.onExit { [self] exit in
                guard exit == .crashed else { return }
                (server.peers.metadataRaft?.replicated as? SimulatedLog)?.abandon()
                logFile.crash()
                // Only frees memory: the log is abandoned, and the workers are gone.
                server.core.backend.close()
            }
            try server.start()
            return server
        }
    }

    /// A power loss.
    public func crash() { daemon.crash() }

    /// SIGTERM. Returns before the controller has stopped.
    public func stop() { daemon.stop() }

    public func slowDisk(for duration: Nanoseconds) { device.slow(for: duration) }

    /// Copies what is durable: the files and the log. The result restores it, while the controller is down.
    public func copyDisk() -> () -> Void {
        let (log, files) = ((logFile.groups, logFile.mark), DirectoryImage(of: directory))
        return { [self] in
            (logFile.groups, logFile.mark) = log
            files.restore()
            if isAlone { invariants.forgetHistory() }
        }
    }

    /// Crashes once, when this controller has committed a matching step of an operation, and before
    /// any command, map update or response that follows from it has left.
    public func crashBeforeActing(on isKillPoint: @escaping (OperationRecord) -> Bool) {
        self.isKillPoint = isKillPoint
    }

    /// Begins to convert an inline hash to a table, as a router of release 0.5 asks for. Nobody gets the response.
    public func convertHash(named name: String) {
        process.perform { server?.core.step(.tableRequest(RequestID(.max), .grow(name: name))) }
    }

    private func makeSettings(_ environment: DaemonEnvironment) throws -> ControllerServerSettings {
        var settings = try ControllerServerSettings(environment.settings)
        settings.metadataRaft.initialFormatVersion = options.initialFormat
        settings.metadataRaft.logStorage = SimulatedMetadataLog(file: logFile)
        if options.smallLimits {
            settings.metadataRaft.snapshotAfterBytes = 4 << 10
            settings.metadataRaft.tuning.retainedBytesMax = 512
            settings.metadataRaft.tuning.appendEntriesMax = 8
        }
        if options.shortDelays {
            settings.core.releaseAfter = .milliseconds(500)
            settings.core.upgradeAfter = .seconds(1)
            settings.core.recoveryTime = .seconds(1)
            // Just beyond the 10 s after which repair would begin anyway.
            settings.core.repairGrace = .seconds(12)
        }
        return settings
    }

    // MARK: Observation

    private func observe(_ server: ControllerServer) {
        isWatching = false
        server.core.loop.onTurnEnd { [unowned self, unowned server] in
            if !isWatching, let store = server.peers.metadataRaft?.store { watch(store) }
        }
        let onChange = server.core.backend.onChange
        server.core.backend.onChange = { [unowned self, unowned server] in
            if let replica = server.peers.metadataRaft?.replica {
                invariants.check(replica, of: process.name)
            }
            onChange()
        }
        server.core.stepObserver = { [unowned self, unowned server] event, effects in
            invariants.didStep(server, event, effects)
            for case .decided(let text) in effects { recorder.record("\(process.name): \(text)") }
            if case .stored = event { holdInitialFormat(server) }
        }
    }

    private func watch(_ store: RaftMetadataStore) {
        let watch = try? store.watch(prefix: [], from: store.state.historyStart) { [unowned self] in
            switch $0 {
            case .success(let event): didApply(event)
            case .failure(.compacted):
                recorder.count("controller.snapshotInstalled")
                isWatching = false
            case .failure: break
            }
        }
        isWatching = watch != nil
    }

    private func didApply(_ event: MetadataEvent) {
        invariants.didApply(event)
        guard let isKillPoint, core?.isActive == true,
            MetadataInvariants.operations(in: event.changes).contains(where: isKillPoint)
        else { return }
        self.isKillPoint = nil
        crash()
    }

    /// With short delays, an upgrade could be finalized before a call over the network arrives.
    private func holdInitialFormat(_ server: ControllerServer) {
        if server.core.controller?.isUpgradeHeld == true { invariants.wasFormatHeld = true }
        guard let core = server.core.controller, core.isActive, options.initialFormat < .highest,
            !invariants.wasFormatHeld,
            core.formatVersion == options.initialFormat
        else { return }
        server.core.loop.schedule(after: .zero) { [unowned server] in
            server.requests.submit(.configure(name: "upgrade.hold", value: "on")) { _ in }
        }
    }
}
