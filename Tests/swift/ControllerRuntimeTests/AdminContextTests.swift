import AdminAPI
import ControllerCore
import EventLoop
import KVBase
import Metrics
import RPC
import Testing

@testable import AdminHTTP
@testable import ControllerRuntime

@Suite struct AdminContextTests {
    @Test func aHandlerGetsTheCoresVerdictThroughPendingRequests() throws {
        let controller = try SingleController()
        let core = controller.core
        let (sessions, audit) = (SessionTable(core.address), AuditLog(core: core))
        let source = ViewSource(core: core)
        let requests = PendingRequests(
            core: core, sessions: sessions, audit: audit, source: source,
            tableRequests: controller.registry.counter("test_requests_total", "Requests."))
        controller.perform = {
            guard case .operationResponse(let id, let result) = $0 else { return }
            requests.respond(to: id, operation: result)
        }
        let verbs = NodeVerbs(
            context: AdminContext(core: core, source: source, requests: requests, audit: audit))
        var accepted: [String: Bool] = [:]
        func set(_ name: String) {
            let caller = HTTPCall(
                sessions.issueID(), .peer(.anonymous), tool: "test",
                AdminHTTP.AdminRequest(method: "POST", path: "/", fields: []), now: core.loop.now
            ) { accepted[name] = APIRoute.errorCode(in: $0) == nil }
            sessions.httpCalls[caller.id] = caller
            let call = APICall(
                request: API.SetSetting(name: name, value: "on"),
                context: AdminCall(verb: "config.set", isDry: false, token: 0, caller: caller))
            #expect(throws: Never.self) { try verbs.changeSetting(call) }
        }
        try controller.run([
            { core.isActive },
            {
                set("upgrade.hold")
                set("no.such.setting")
                #expect(accepted["upgrade.hold"] == nil, "the response waits for the store")
                return true
            },
            { accepted.count == 2 },
        ])
        #expect(accepted == ["upgrade.hold": true, "no.such.setting": false])
        #expect(sessions.httpCalls.values.allSatisfy { $0.requestsWaiting == 0 })
    }
}
