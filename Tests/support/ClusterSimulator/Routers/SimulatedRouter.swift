// The production router in a simulated process.

import KVBase
import ShardCore
import SimulatedHosts
import SystemdSupport
import Trust

@testable import RouterCore
@testable import RouterRuntime

public final class SimulatedRouter {
    public let process: SimulatedProcess
    /// Where it serves RESP.
    public let address: SocketAddress
    let daemon: DaemonHost<RouterLoop>

    public init(
        process: SimulatedProcess, controllers: [SocketAddress], settings: [String: String] = [:],
        recorder: Recorder
    ) {
        Invariants.enable()
        self.process = process
        address = process.address(port: 6379)
        let defaults = [
            "name": process.name, "listen.resp": address.description,
            "controllers": controllers.map(\.description).joined(separator: ","),
        ]
        daemon = DaemonHost(
            process: process, declarations: RouterMain.settings,
            settings: defaults.merging(settings) { $1 }, recorder: recorder)
    }

    var server: RouterLoop? { daemon.service }

    public var logRecords: [LogRecord] { daemon.logRecords }

    public func metric(_ name: String, _ labels: [String: String] = [:]) -> Double? {
        daemon.metric(name, labels)
    }

    public func start() {
        daemon.start { environment in
            let status = RouterStatus()
            RouterMetrics.register(in: environment.metrics, status)
            var options = try RouterOptions(environment.settings, adminPort: nil)
            options.upstreamDurations = RouterMetrics.upstreamDurations(in: environment.metrics)
            options.requestDurations = RouterMetrics.requestDurations(in: environment.metrics)
            let keys = try KeyringSettings(ofRouter: environment.settings, listening: [])
            let router = try RouterLoop(
                loop: environment.loop, options: options, credentials: Credentials(keys),
                status: status, log: environment.log.component("router"))
            // It has no disk, so this only frees memory.
            process.onExit { if $0 == .crashed { router.close() } }
            return router
        }
    }

    public func stop() { daemon.stop() }

    public func crash() { daemon.crash() }

    public func reload(_ changes: [String: String]) { daemon.reload(changes) }
}
