import ControllerCore
import EventLoop
import KVBase
import Metrics
import RPC
import ShardCore
import WireProtocol

@testable import ControllerRuntime

/// Both ends of a loopback connection to a `SingleController`, with the parts that track its requests. It keeps the
/// controller's session and the responses sent on it.
final class LoopbackLink<Response>: RPCConnectionDelegate, ControllerSessionDelegate {
    let transport: RPCTransport
    let sessions: SessionTable
    let audit: AuditLog
    let requests: PendingRequests
    /// The controller's end of the connection, or nil until it is open.
    private(set) var session: ControllerSession?
    private(set) var responses: [Response] = []

    private let responseKind: FrameKind
    private let decode: (inout ByteReader) throws(DatabaseError) -> Response
    private var server: RPCServer?
    private var client: RPCClient?

    /// Connects as `peer` once the controller runs. Frames of `responseKind` are read with `decode`, and others are
    /// ignored. The caller must call `close`.
    init(
        to controller: SingleController, as peer: Hello, responseKind: FrameKind,
        decode: @escaping (inout ByteReader) throws(DatabaseError) -> Response
    ) throws {
        let core = controller.core
        let (sessions, audit) = (SessionTable(core.address), AuditLog(core: core))
        self.sessions = sessions
        self.audit = audit
        self.responseKind = responseKind
        self.decode = decode
        transport = RPCTransport(loop: core.loop)
        requests = PendingRequests(
            core: core, sessions: sessions, audit: audit, source: ViewSource(core: core),
            tableRequests: controller.registry.counter("test_requests_total", "Requests."))
        let server = try RPCServer(
            transport: transport, address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { Hello(role: .controller, cluster: 0, name: "c1") },
            accept: { [unowned self] connection in
                let session = ControllerSession(
                    id: sessions.issueID(), connection: connection, delegate: self)
                sessions.add(session)
                return session
            })
        self.server = server
        client = RPCClient(
            transport: transport, address: server.localAddress, hello: { peer }, delegate: self)
    }

    func close() {
        client?.close()
        server?.close()
    }

    func didOpen(_ session: ControllerSession) { self.session = session }
    func receive(_ kind: FrameKind, _ reader: inout ByteReader, on session: ControllerSession) {}
    func didClose(_ session: ControllerSession, reason: DatabaseError?) {}

    func connectionDidOpen(_ connection: RPCConnection) {}
    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {}

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        guard kind == responseKind else { return }
        var reader = ByteReader(body)
        let response = try decode(&reader)
        responses.append(response)
    }
}
