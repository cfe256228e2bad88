import ControllerCore
import EventLoop
import KVBase
import Metrics
import RPC
import ShardCore
import Testing
import WireProtocol

@testable import ControllerRuntime

@Suite struct TableRequestShareTests {
    /// Both ends of a loopback connection. It keeps the controller's session and the responses sent on it.
    private final class Link: RPCConnectionDelegate, ControllerSessionDelegate {
        var session: ControllerSession?
        /// The error code of each response, or nil for a success.
        var codes: [ErrorCode?] = []

        func didOpen(_ session: ControllerSession) { self.session = session }
        func receive(_ kind: FrameKind, _ reader: inout ByteReader, on session: ControllerSession) {
        }
        func didClose(_ session: ControllerSession, reason: DatabaseError?) {}

        func connectionDidOpen(_ connection: RPCConnection) {}
        func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {}

        func connection(
            _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
        ) throws(DatabaseError) {
            guard kind == .tableResponse else { return }
            var reader = ByteReader(body)
            _ = try reader.readUInt32()
            let error = try reader.readError()
            codes.append(error?.code)
        }
    }

    /// Requests are held in a session that does not follow the map yet. Otherwise they stay pending, because the test
    /// drops the core's responses.
    @Test(arguments: [false, true])
    func aUserWhoFillsTheSessionLeavesRoomForOthers(followsMap: Bool) throws {
        let controller = try SingleController()
        let core = controller.core
        let sessions = SessionTable(core.address)
        let requests = PendingRequests(
            core: core, sessions: sessions, audit: AuditLog(core: core),
            source: ViewSource(core: core),
            tableRequests: controller.registry.counter("test_requests_total", "Requests."))
        let transport = RPCTransport(loop: core.loop)
        let link = Link()
        let server = try RPCServer(
            transport: transport, address: SocketAddress(host: "127.0.0.1", port: 0),
            hello: { Hello(role: .controller, cluster: 0, name: "c1") },
            accept: {
                let session = ControllerSession(
                    id: sessions.issueID(), connection: $0, delegate: link)
                sessions.add(session)
                return session
            })
        let client = RPCClient(
            transport: transport, address: server.localAddress,
            hello: { Hello(role: .router, cluster: 0, name: "r1") }, delegate: link)
        defer {
            client.close()
            server.close()
        }
        let limit = ControllerSession.requestsWaitingMax
        /// Submits requests for `user` until one is refused, and returns how many were accepted.
        func fill(for user: String?) -> Int {
            guard let session = link.session else { return 0 }
            session.followsMap = followsMap
            let origin = user.map { RequestOrigin(user: $0, address: "192.0.2.1:1000") }
            for accepted in 0..<limit * 2 {
                let before = session.requestsWaiting + session.held.count
                requests.submit(
                    TableRequest.confirmMap, for: origin, token: UInt32(before), of: session)
                if session.requestsWaiting + session.held.count == before { return accepted }
            }
            return limit * 2
        }
        let users: [String?] = ["alice", "bob", nil, "alice"]
        var counts: [Int] = []
        try controller.run([
            { core.isActive && link.session != nil },
            {
                for user in users { counts.append(fill(for: user)) }
                return true
            },
            { link.codes.count == users.count },
        ])
        // The reserve is half of the limit, and each later user gets half of what is left of it.
        let expected: [Int] = [limit, limit / 4, limit / 8, 0]
        #expect(counts == expected)
        let refusals = [ErrorCode?](repeating: ErrorCode.overloaded, count: users.count)
        #expect(link.codes == refusals)
    }
}
