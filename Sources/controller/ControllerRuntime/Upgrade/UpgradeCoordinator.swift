import AdminAPI
import ControllerCore
import EventLoop
import KVBase
import Metrics
import RPC
import WireProtocol

/// The routers whose versions an upgrade must consider, including those that disconnected recently.
struct DaemonVersions {
    /// The latest hello of each router and when it was last connected, by name and address.
    private(set) var routers: [String: (hello: Hello, seenAt: Instant)] = [:]

    /// Forgets a router. If it is still connected, the next `record` adds it again.
    mutating func forget(router name: String) {
        routers = routers.filter { $0.value.hello.name != name }
    }

    /// Records the connected routers. A disconnected router is remembered for `wait`, or until a router of the same
    /// name connects from another address.
    mutating func record(_ connected: [Hello], keeping wait: Nanoseconds, now: Instant) {
        routers = routers.filter { _, router in
            now - router.seenAt <= wait && !connected.contains { $0.name == router.hello.name }
        }
        for hello in connected {
            routers["\(hello.name) \(hello.addresses.first ?? "")"] = (hello, now)
        }
    }
}

/// Drives format upgrades: it reports the versions of controllers and routers to the core, stores the format version
/// marker in this controller's copy of the metadata, and disconnects daemons that are too old.
final class UpgradeCoordinator {
    private static let markTimeout = Nanoseconds.milliseconds(500)

    private let core: CoreDriver
    private let sessions: SessionTable
    private let peers: ControllerPeers
    private let defaultWait: Nanoseconds
    private let versionGauge: Gauge
    private var versions = DaemonVersions()
    /// For each other controller, by name, the number of the upgrade finalization attempt whose format version marker
    /// it has stored on its disk.
    private var marked: [String: UInt64] = [:]
    /// The controllers that were asked for their format version marker and have not responded yet.
    private var asked: Set<String> = []

    init(
        core: CoreDriver, sessions: SessionTable, peers: ControllerPeers, defaultWait: Nanoseconds,
        versionGauge: Gauge
    ) {
        self.core = core
        self.sessions = sessions
        self.peers = peers
        self.defaultWait = defaultWait
        self.versionGauge = versionGauge
    }

    func forget(router name: String) { versions.forget(router: name) }

    /// Stores the format version marker, disconnects daemons that are too old and, if this controller is active,
    /// reports the versions of controllers and routers to the core. It must be called at least twice a second.
    func check() {
        let upgrade = core.backend.formatUpgrade
        versionGauge.set(Int64(upgrade.formatVersion.rawValue))
        markCopy()
        for session in sessions.values { session.connection.closeIfOlder(than: upgrade.admitted) }
        let now = core.loop.now
        versions.record(
            sessions.routers, keeping: core.controller?.upgradeWait ?? defaultWait, now: now)
        guard core.isActive else { return }
        if upgrade.closing != nil { askForMarks() }
        core.step(.daemons(controllerDaemons() + routerDaemons(now)))
    }

    /// Stores the format version marker in this controller's copy of the metadata, and sends the changed format version
    /// to the connected nodes and routers.
    func announce() {
        markCopy()
        for session in sessions.values {
            session.sendRole(of: core)
        }
    }

    // MARK: Controllers

    private func markCopy() {
        let upgrade = core.backend.formatUpgrade
        peers.metadataRaft?.mark(upgrade.admitted, for: upgrade.closing?.number ?? 0)
    }

    /// Asks each other controller whether it has stored the new format version marker in its copy of the metadata. This
    /// is repeated, because a controller may return with an empty disk.
    private func askForMarks() {
        guard peers.metadataRaft != nil else { return }
        for view in peers.views() where view.name != core.name {
            guard asked.insert(view.name).inserted else { continue }
            peers.send(
                API.ShowMetadataBackend(), to: view.rpc, timeout: Self.markTimeout
            ) { [weak self] result in
                self?.asked.remove(view.name)
                guard case .success(let response) = result else { return }
                self?.marked[view.name] = response.marked
            }
        }
    }

    private func controllerDaemons() -> [FormatUpgrade.Daemon] {
        peers.views().map { view in
            let isOwn = view.name == core.name
            let greeting = isOwn ? peers.hello() : hello(ofController: view.name)
            let marker = isOwn ? peers.metadataRaft?.marked : marked[view.name] ?? 0
            return FormatUpgrade.Daemon(
                kind: .controller, name: view.name, version: greeting?.version ?? "",
                formatVersions: greeting?.formatVersions, isUp: view.reachable,
                // With etcd, the marker is part of the metadata, so controllers store none of their own.
                marked: peers.metadataRaft == nil ? nil : marker)
        }
    }

    /// Returns the hello from the named standby's newest connection, or nil if it is not connected. Every standby
    /// connects to the active controller, with either backend.
    private func hello(ofController name: String) -> Hello? {
        sessions.values.filter {
            $0.connection.peer?.role == .controller && $0.connection.peer?.name == name
        }.max { $0.id < $1.id }?.connection.peer
    }

    // MARK: Routers

    /// Returns the remembered routers. Only those that were connected at `now` count as up.
    private func routerDaemons(_ now: Instant) -> [FormatUpgrade.Daemon] {
        versions.routers.sorted { $0.key < $1.key }.map { _, router in
            FormatUpgrade.Daemon(
                kind: .router, name: router.hello.name, version: router.hello.version,
                formatVersions: router.hello.formatVersions, isUp: router.seenAt == now, marked: nil
            )
        }
    }
}
