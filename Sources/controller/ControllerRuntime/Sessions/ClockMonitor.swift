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

}
