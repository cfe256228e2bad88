import ControllerCore
import EventLoop
import KVBase
import MetadataCore
import RPC
import SecurityCore
import ShardCore
import WireProtocol

/// Keeps the controller's `ClusterClock` current by pinging the nodes. A standby also reports its clock offset to the
/// active controller, as nodes and routers do.
final class ClockMonitor {
    private let core: CoreDriver
    private let sessions: SessionTable
    private let peers: ControllerPeers
    /// The standby's connection to the active controller. Nil on the active controller itself.
    private var link: ClockLink?

    init(core: CoreDriver, sessions: SessionTable, peers: ControllerPeers) {
        (self.core, self.sessions, self.peers) = (core, sessions, peers)
        peers.transport.clock = core.clock
    }

    /// Called twice a second.
    func compare() {
        // A standby has no core, so the nodes are read from the metadata.
        let nodes = core.backend.state?.range(prefix: Security.nodePrefix).compactMap { record in
            try? ByteReader.decode(record.value) { (reader) throws(DatabaseError) in
                try Node(from: &reader)
            }
        }
        core.clock.setVoters((nodes ?? []).filter(\.hasOwnName).map { ($0.name, $0.rpcAddress) })
        for session in sessions.values where session.connection.peer?.role == .node {
            session.connection.ping()
        }
        let role = core.role
        let wanted = role.isActive ? "" : role.address
        if link?.address != wanted {
            link?.close()
            link = (try? SocketAddress.parse(wanted)).map { ClockLink(wanted, $0, peers: peers) }
        }
        link?.ping()
    }
}

/// A standby's connection to the active controller. It carries only pings, so that it works with either backend.
private final class ClockLink: RPCConnectionDelegate {
    let address: String
    private var client: RPCClient?

    init(_ text: String, _ address: SocketAddress, peers: ControllerPeers) {
        self.address = text
        client = RPCClient(
            transport: peers.transport, address: address,
            hello: { [unowned peers] in peers.hello() }, delegate: self)
    }

    func close() { client?.close() }
    func ping() { client?.connection?.ping() }

    func connectionDidOpen(_ connection: RPCConnection) { connection.ping() }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        throw DatabaseError(
            .malformed, "protocol error: unexpected \(kind) message on a clock check connection")
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {}
}
