// Wall clocks: a controller that stands by compares its own with the active one's, and the active
// one knows what every daemon that is connected found.

import ControllerCore
import EventLoop
import KVBase
import RPC
import ShardCore
import Trust
import WireProtocol

/// A connection of a controller that stands by to the active one; used for nothing else, so that it
/// is the same whatever keeps the metadata.
final class ClockLink: RPCConnectionDelegate {
    let address: String
    private var client: RPCClient?

    init(_ text: String, _ address: SocketAddress, server: ControllerServer) {
        self.address = text
        client = RPCClient(
            transport: server.transport, address: address,
            hello: { [unowned server] in server.hello() }, delegate: self)
        didMeasure = { [unowned server] in
            server.metrics.clockOffset.record(
                $0, from: $1, now: server.loop.now, wallClock: EventLoop.wallClockNanoseconds())
        }
    }

    private var didMeasure: (RoundTrip, String) -> Void = { _, _ in }

    func close() { client?.close() }
    func ping(clockOffset: Int64?) { client?.connection?.ping(clockOffset: clockOffset) }

    func connectionDidOpen(_ connection: RPCConnection) {
        let name = connection.peer?.name ?? ""
        connection.didMeasure = { [weak self] in self?.didMeasure($0, name) }
        connection.ping()
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        throw DatabaseError(
            .malformed, "protocol error: unexpected \(kind) message on a clock check connection")
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {}
}

extension ControllerServer {
    /// Called twice a second.
    func compareClocks() {
        let standing = standing
        if standing.isActing { metrics.clockOffset.takeOwn(now: loop.now) }
        let wanted = standing.isActing ? "" : standing.address
        if clockLink?.address != wanted {
            clockLink?.close()
            clockLink = (try? SocketAddress.parse(wanted)).map {
                ClockLink(wanted, $0, server: self)
            }
        }
        clockLink?.ping(clockOffset: metrics.clockOffset.value(at: loop.now))
        step(.clocksAhead(clocksAhead()))
    }

    /// Connections of daemons whose clock is too far ahead, until it is well within the bound again.
    private func clocksAhead() -> [ConnectionID] {
        for session in sessions.values {
            let bound = ClockOffset.warningBound.count / (session.isClockAhead ? 2 : 1)
            let offset = session.connection.peerClockOffset ?? 0
            session.isClockAhead = offset > Int64(bound)
        }
        return sessions.values.filter(\.isClockAhead).map(\.id)
    }

    /// Daemons whose wall clock is too far from this controller's.
    func clockFindings() -> [FindingView] {
        var offsets: [String: Int64] = [:]
        for session in sessions.values {
            guard let peer = session.connection.peer,
                let offset = session.connection.peerClockOffset
            else { continue }
            offsets[peer.name] = offset
        }
        let found = offsets.filter { $0.value.magnitude > ClockOffset.warningBound.count }
        // Those of one machine have one clock.
        let isOwnSuspect = found.count > 1 && 2 * found.count > offsets.count
        return found.sorted { $0.key < $1.key }.map { name, offset in
            let millis = offset.magnitude / 1_000_000
            return FindingView(
                code: "RK023", severity: "warning",
                text: "the clock of \(name) is "
                    + (millis < 10_000 ? "\(millis) ms " : "\((millis + 500) / 1_000) s ")
                    + (offset > 0 ? "ahead of" : "behind")
                    + " that of the active controller, \(settings.core.name)",
                advice: isOwnSuspect
                    ? "most clocks differ: check the clock of \(settings.core.name) first (timedatectl)"
                    : "correct the clock: check the time service on that machine (timedatectl, chronyc tracking)"
            )
        }
    }

    /// What wants an operator's eye and is not in the cluster's records.
    func ownFindings() -> [FindingView] {
        [
            routerFinding(), backupFinding(), dataBackupFinding(), dataBackupGapFinding(),
            stalenessFinding(), clusterBindingFinding(),
        ].compactMap(\.self)
            + (controller.map { views(of: $0).securityFindings(canSign: signer != nil) } ?? [])
            + controllerFindings() + (quorum?.strayFindings(now: loop.now) ?? []) + clockFindings()
            + (foundations?.findings ?? [])
            + keyring.persistent.map { .refused($0.host, $0.reason) }
    }

    private func clusterBindingFinding() -> FindingView? {
        guard keyring.credentials.settings.acceptsOtherClusters else { return nil }
        return FindingView(
            code: "RK075", severity: "notice",
            text:
                "certificates that your CA issued for other clusters are accepted here, also as admins",
            advice:
                "issue certificates with OU=NAME, then set security.cluster = NAME on every daemon")
    }

    private var foundations: DeploymentFindings? {
        controller.map { controller in
            DeploymentFindings(
                machines: controller.machineCount, routers: routers.count,
                zones: Set(controller.nodes.elements.map(\.record.zone)),
                // Who runs etcd backs that up.
                isBackedUp: backup != nil || quorum == nil,
                // A backup that only some daemons have is reported as RK064 or RK065.
                hasDataBackup: dataBackup != nil || controller.hasDataBackup)
        }
    }

    private func routerFinding() -> FindingView? {
        guard routers.isEmpty else { return nil }
        return FindingView(
            code: "RK003", severity: "critical",
            text: "no router is connected: clients cannot reach the cluster",
            advice: "start one: systemctl start kvrouter; if one runs, see whether its controllers "
                + "setting names \(ownAddress)")
    }
}
