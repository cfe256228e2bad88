import AdminAPI
import ControllerCore
import EventLoop
import KVBase
import RPC
import SecurityCore
import Testing
import Trust

@testable import ControllerRuntime

@Suite struct AdminServiceTests {
    private final class Caller: AdminCaller {
        let id = ConnectionID(1)
        var principal = Principal.peer(.anonymous)
        let name = "test"
        let address = SocketAddress(host: "10.0.0.1", port: 1)
        var requestsWaiting = 0
        /// The error code of each response, or nil for a success.
        var codes: [ErrorCode?] = []

        func reply(_ token: UInt32, _ json: Bytes) { codes.append(APIRoute.errorCode(in: json)) }
    }

    @Test func onlyAuthorizedAndValidRequestsReachAHandlerAndChangesAreAudited() throws {
        let controller = try SingleController()
        let core = controller.core
        let settings = KeyringSettings(identity: Identity(.controller, "c1"), directories: [])
        let keyring = Keyring(try Credentials(settings), loop: core.loop, log: controller.log)
        defer { keyring.close() }
        let audit = AuditLog(core: core)
        var (handled, audited) = ([String](), [String]())
        let admin = AdminService(
            core: core, sessions: SessionTable(core.address), keyring: keyring, audit: audit,
            log: controller.log
        ) { _, call in handled.append(call.verb) }
        let caller = Caller()
        func send(_ json: String) { admin.receive(Bytes(json.utf8), 1, of: caller) }
        let change = #"{"verb":"config.set","arguments":{"name":"repair","value":"off"}}"#
        send(change)
        #expect(caller.codes == [.notLeader], "this controller is not active yet")
        caller.codes = []
        try controller.run([
            { core.isActive },
            {
                send("not JSON")
                send(#"{"verb":"no.such.verb"}"#)
                send(#"{"verb":"config.set","arguments":{"dryRun":true}}"#)
                caller.principal = .token(
                    APIToken(name: "t", role: .viewer, secretHash: [], createdAt: 0, expiresAt: nil)
                )
                send(change)
                send(#"{"verb":"status"}"#)
                caller.principal = .peer(.anonymous)
                send(change)
                return true
            },
            {
                audit.commands(SilentCaller().call("audit", token: 2)) { audited = $0.map(\.verb) }
                return !audited.isEmpty
            },
        ])
        #expect(caller.codes == [.invalidRequest, .invalidRequest, .refused, .refused])
        #expect(handled == ["status", "config.set"])
        #expect(audited == ["config.set"])
    }
}
