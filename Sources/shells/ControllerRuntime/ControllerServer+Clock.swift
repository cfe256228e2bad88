// Wall clocks: a controller that stands by compares its own with the active one's, and the active
// one knows what every daemon that is connected found.

import ControllerCore
import EventLoop
import HealthCore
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
    func clockFindings() -> [Finding] {
        var offsets: [Subject: Int64] = [:]
        for session in sessions.values {
            guard let peer = session.connection.peer,
                let offset = session.connection.peerClockOffset
            else { continue }
            let kind: Subject.Kind =
                switch peer.role {
                case .node: .node
                case .router: .router
                case .controller: .controller
                case .operatorTool, .joiner: .client
                }
            offsets[Subject(kind, peer.name)] = offset
        }
        let found = offsets.filter { $0.value.magnitude > ClockOffset.warningBound.count }
        let isOwnSuspect = HealthPolicy.isOwnClockSuspect(skewed: found.count, of: offsets.count)
        return found.sorted { $0.key.name < $1.key.name }.map { daemon, offset in
            let millis = offset.magnitude / 1_000_000
            return Finding(
                .clockSkew, .warning, about: [daemon],
                text: "the clock of \(daemon.name) is "
                    + (millis < 10_000 ? "\(millis) ms " : "\((millis + 500) / 1_000) s ")
                    + (offset > 0 ? "ahead of" : "behind")
                    + " that of the active controller, \(settings.core.name)",
                advice: isOwnSuspect
                    ? "most clocks differ: check the clock of \(settings.core.name) first (timedatectl)"
                    : "correct the clock: check the time service on that machine (timedatectl, chronyc tracking)"
            )
        }
    }
}
