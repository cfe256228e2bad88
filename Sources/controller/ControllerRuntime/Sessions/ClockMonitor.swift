import ControllerCore
import EventLoop
import KVBase
import RPC
import WireProtocol

/// Compares wall clocks across the cluster. A standby measures its offset from the active controller, and the active
/// controller learns the offset of every connected daemon.
final class ClockMonitor {

    private let core: CoreDriver
    private let sessions: SessionTable
    private let peers: ControllerPeers
    private let offset: ClockOffset
    /// The standby's connection to the active controller. Nil on the active controller itself.
    private var link: ClockLink?

    init(core: CoreDriver, sessions: SessionTable, peers: ControllerPeers, offset: ClockOffset) {
        self.core = core
        self.sessions = sessions
        self.peers = peers
        self.offset = offset
    }

    /// Pings the active controller to measure the clock offset if this is a standby, and tells the core which peers'
    /// clocks are too far ahead. Called twice a second.
    func compare() {
        let role = core.role
        if role.isActive { offset.becomeReference(now: core.loop.now) }
        let wanted = role.isActive ? "" : role.address
        if link?.address != wanted {
            link?.close()
            link = (try? SocketAddress.parse(wanted)).map {
                ClockLink(wanted, $0, peers: peers, offset: offset)
            }
        }
        link?.ping(clockOffset: offset.value(at: core.loop.now))
        core.step(.clocksAhead(clocksAhead()))
    }

    /// Returns the connections whose peer's clock is ahead by more than `ClockOffset.warningBound`. A connection stays
    /// listed until its offset is within half that bound.
    private func clocksAhead() -> [ConnectionID] {
        for session in sessions.values {
            let bound = ClockOffset.warningBound.count / (session.isClockAhead ? 2 : 1)
            session.isClockAhead = (session.connection.peerClockOffset ?? 0) > Int64(bound)
        }
        return sessions.values.filter(\.isClockAhead).map(\.id)
    }
}

/// A standby's connection to the active controller. It carries only pings, so that it works with either backend.
private final class ClockLink: RPCConnectionDelegate {
    let address: String
    private let loop: EventLoop
    private let offset: ClockOffset
    private var client: RPCClient?

    init(_ text: String, _ address: SocketAddress, peers: ControllerPeers, offset: ClockOffset) {
        self.address = text
        self.offset = offset
        loop = peers.transport.loop
        client = RPCClient(
            transport: peers.transport, address: address,
            hello: { [unowned peers] in peers.hello() }, delegate: self)
    }

    private func record(_ trip: RoundTrip, from name: String) {
        offset.record(trip, from: name, now: loop.now, wallClock: EventLoop.wallClockNanoseconds())
    }

    func close() { client?.close() }
    func ping(clockOffset: Int64?) { client?.connection?.ping(clockOffset: clockOffset) }

    func connectionDidOpen(_ connection: RPCConnection) {
        let name = connection.peer?.name ?? ""
        connection.didMeasure = { [weak self] in self?.record($0, from: name) }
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
