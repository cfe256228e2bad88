// Format versions: daemon support, the marker on this controller's metadata, and the `upgrade.*`
// calls.

import AdminAPI
import BuildInfo
import ClusterReports
import ControllerCore
import EventLoop
import KVBase
import MetadataCore
import Metrics
import RPC
import ShardCore
import WireProtocol

/// What the active controller knows of daemon versions beyond the stored metadata.
struct DaemonVersions {
    /// Routers by name and address, as they said hello last, and when they were last connected.
    var routers: [String: (hello: Hello, seenAt: Instant)] = [:]
    /// By the name of a controller: the closing for which its copy of the metadata is marked.
    var marked: [String: UInt64] = [:]
    /// Controllers whose answer about that is still to come.
    var asked: Set<String> = []
    /// How far a new cluster has come in this controller's copy, and since when.
    var founding = (rise: FormatUpgrade(), since: Instant.origin)

    /// A router that is connected returns with the next `note`.
    mutating func forget(router name: String) {
        routers = routers.filter { $0.value.hello.name != name }
    }

    /// `connected` routers are there now; the others are remembered for `wait`, or until one of their name is
    /// there: it took the place of one that was at another address.
    mutating func note(_ connected: [Hello], keeping wait: Nanoseconds, now: Instant) {
        routers = routers.filter { _, router in
            now - router.seenAt <= wait && !connected.contains { $0.name == router.hello.name }
        }
        for hello in connected {
            routers["\(hello.name) \(hello.addresses.first ?? "")"] = (hello, now)
        }
    }
}

extension ControllerServer {
    private static let markTimeout = Nanoseconds.milliseconds(500)

    /// As this controller's copy of the metadata has it.
    var rise: FormatUpgrade {
        guard let state = home.state else { return FormatUpgrade() }
        return (try? FormatUpgrade { state.get($0)?.value }) ?? FormatUpgrade(level: .highest)
    }

    /// Must be called at least twice a second.
    func checkFormatVersions() {
        let rise = self.rise
        metrics.level.set(Int64(rise.level.rawValue))
        markCopy()
        for session in sessions.values { session.connection.closeIfOlder(than: rise.admitted) }
        let now = loop.now
        levels.note(
            routers, keeping: controller?.upgradeWait ?? settings.core.upgradeAfter, now: now)
        guard isActing else { return }
        // Before any step: once the founding is over, it would be too late to close the cluster.
        if rise.isFounding { offerSecurity() }
        if rise.closing != nil { askForMarks() }
        step(.daemons(controllerDaemons() + routerDaemons(now)))
    }

    /// With each tick. Clients of a new cluster wait for its levels, two steps each: so one step follows the other
    /// as soon as it can. One that is held up is left to the usual looks.
    func hurryFounding() {
        let rise = self.rise
        // The first step is not hurried: older daemons that start with this one are to be heard before it.
        guard !isStopping, rise.isFounding, rise.admitted > .first else { return }
        if rise != levels.founding.rise { levels.founding = (rise, loop.now) }
        if loop.now - levels.founding.since < Self.housekeepingInterval { checkFormatVersions() }
    }

    /// Every daemon hears of a change at once, and this controller marks its copy of the metadata.
    func tellLevels() {
        markCopy()
        for session in sessions.values where session.knowsLevels { session.stands(standing) }
    }

    // MARK: Controllers

    private func markCopy() {
        let rise = self.rise
        quorum?.mark(rise.admitted, for: rise.closing?.number ?? 0)
    }

    /// Every controller marks its copy by what it finds there; this one asks the others whether they have, again and
    /// again: one may come back with an empty disk.
    private func askForMarks() {
        guard quorum != nil else { return }
        for view in controllerViews() where view.name != settings.core.name {
            guard levels.asked.insert(view.name).inserted else { continue }
            ask(
                view.rpc, API.ShowMetadataBackend(), timeout: Self.markTimeout
            ) { [weak self] result in
                self?.levels.asked.remove(view.name)
                guard case .success(let home) = result else { return }
                self?.levels.marked[view.name] = home.marked
            }
        }
    }

    private func controllerDaemons() -> [FormatUpgrade.Daemon] {
        controllerViews().map { view in
            let isOwn = view.name == settings.core.name
            let greeting = isOwn ? hello() : word(ofController: view.name)
            let marked = isOwn ? quorum?.marked : levels.marked[view.name] ?? 0
            return FormatUpgrade.Daemon(
                kind: .controller, name: view.name, version: greeting?.version ?? "",
                levels: greeting?.levels, isUp: view.reachable,
                // In etcd the metadata carry the mark themselves.
                marked: quorum == nil ? nil : marked)
        }
    }

    /// Controllers dial each other, and those that stand by the active one.
    private func word(ofController name: String) -> Hello? {
        sessions.values.filter {
            $0.connection.peer?.role == .controller && $0.connection.peer?.name == name
        }.max { $0.id < $1.id }?.connection.peer
    }

    // MARK: Routers

    /// Those that were seen just now, and the others.
    private func routerDaemons(_ now: Instant) -> [FormatUpgrade.Daemon] {
        levels.routers.sorted { $0.key < $1.key }.map { _, router in
            FormatUpgrade.Daemon(
                kind: .router, name: router.hello.name, version: router.hello.version,
                levels: router.hello.levels, isUp: router.seenAt == now, marked: nil)
        }
    }

    // MARK: Verbs

    func showUpgrade(_ call: APICall<API.UpgradeStatus>) throws(DatabaseError) {
        call.succeed(try views().upgrade(acting: settings.core.name))
    }

    func finishUpgrade(_ call: APICall<API.FinishUpgrade>) throws(DatabaseError) {
        submit(.finishUpgrade(without: call.request.without ?? []), call)
    }
}
