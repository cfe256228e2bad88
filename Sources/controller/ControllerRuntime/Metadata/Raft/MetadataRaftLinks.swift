// Connections between controllers. Like nodes, each sends on outgoing connections and receives on
// incoming ones.

import KVBase
import RPC
import SystemdSupport
import WireProtocol

/// One outgoing connection to another controller.
final class MetadataRaftLink: RPCConnectionDelegate {
    /// Beyond this many unsent bytes, messages are dropped, and Raft retransmits them as needed.
    static let backlogBytesMax = 64 << 20

    let place: ControllerIntroduction.Place
    private var client: RPCClient?
    private unowned let links: MetadataRaftLinks
    /// Whether the peer has confirmed that it is the replica which this link should reach.
    private(set) var isIntroduced = false
    /// Why the connection last closed, if that is known. It is cleared when the peer confirms its identity on a new
    /// connection.
    private(set) var lastError: DatabaseError?

    init(
        _ place: ControllerIntroduction.Place, links: MetadataRaftLinks, addresses: [SocketAddress]
    ) {
        self.place = place
        self.links = links
        client = RPCClient(
            transport: links.transport, addresses: addresses,
            hello: { [unowned links] in links.hello() }, delegate: self)
    }

    /// The peer's hello; nil while there is no connection.
    var peer: Hello? { client?.connection?.peer }

    /// This machine's address on the connection, or nil while there is no connection.
    var ownHost: String? { client?.connection?.localAddress?.host }

    func close() { client?.close() }

    func send(_ kind: FrameKind, _ body: (inout ByteWriter) -> Void) {
        guard let connection = client?.connection, isIntroduced || kind == .introduction,
            connection.pendingBytes < Self.backlogBytesMax
        else { return }
        connection.send(kind, body)
    }

    func connectionDidOpen(_ connection: RPCConnection) { links.opened(self) }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        switch kind {
        case .introduced:
            let replica: ReplicaID = try reader.read()
            guard replica == place.replica else { return }
            isIntroduced = true
            lastError = nil
            links.introduced(self)
        // A standby announces its role on every connection.
        case .controllerRole: break
        default:
            throw DatabaseError(
                .malformed, "protocol error: unexpected \(kind) message from another controller")
        }
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        let wasIntroduced = isIntroduced
        isIntroduced = false
        if let reason, wasIntroduced || reason != lastError {
            links.log.notice(
                "connection to a controller closed",
                [
                    LogField("controller", place.name), LogField("address", place.address),
                    LogField("reason", reason.message),
                ])
        }
        lastError = reason
        links.closed(self)
    }
}

/// The outgoing connections to all known controllers.
final class MetadataRaftLinks {
    let transport: RPCTransport
    let hello: () -> Hello
    let log: ComponentLog
    /// The controllers that the settings list.
    private let peers: [MetadataRaftNode.Peer]
    private(set) var links: [MetadataRaftLink] = []
    var opened: (MetadataRaftLink) -> Void = { _ in }
    var introduced: (MetadataRaftLink) -> Void = { _ in }
    var closed: (MetadataRaftLink) -> Void = { _ in }

    init(
        transport: RPCTransport, log: ComponentLog, peers: [MetadataRaftNode.Peer],
        hello: @escaping () -> Hello
    ) {
        self.transport = transport
        self.peers = peers
        self.log = log
        self.hello = hello
    }

    subscript(replica: ReplicaID) -> MetadataRaftLink? {
        links.first { $0.place.replica == replica }
    }

    /// Connects to the controllers in `places`, and closes the connections to all others.
    func update(_ places: [ControllerIntroduction.Place]) {
        let gone = links.filter { !places.contains($0.place) }
        links.removeAll { link in gone.contains { $0 === link } }
        for link in gone { link.close() }
        for place in places where !links.contains(where: { $0.place == place }) {
            do throws(DatabaseError) {
                var addresses = [try SocketAddress.parse(place.address)]
                // Also try the address from the settings: when all machines have new addresses, the roster learns them
                // only once the controllers have found each other.
                if let peer = peers.first(where: { $0.name == place.name }),
                    let address = try? SocketAddress.parse(peer.address), address != addresses[0]
                {
                    addresses.append(address)
                }
                links.append(MetadataRaftLink(place, links: self, addresses: addresses))
            } catch {
                log.error(
                    "a controller cannot be reached",
                    [LogField("controller", place.name), LogField("reason", error.message)])
            }
        }
    }

    func close() {
        for link in links { link.close() }
        links.removeAll()
    }
}
