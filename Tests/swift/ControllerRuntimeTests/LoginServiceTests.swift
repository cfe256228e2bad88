import AdminAPI
import EventLoop
import KVBase
import Metrics
import SecurityCore
import Testing

@testable import ControllerRuntime

@Suite struct LoginServiceTests {
    @Test func anUnknownUserIsCountedAndAudited() throws {
        let controller = try SingleController()
        let audit = AuditLog(core: controller.core)
        let failures = controller.registry.counter("test_failures_total", "Failed logins.")
        let logins = LoginService(
            core: controller.core, audit: audit, failedLogins: failures, log: controller.log)
        defer { logins.close() }
        let caller = SilentCaller()
        var (verifier, verbs) = (Bytes?.none, [String]())
        try controller.run([
            { controller.core.isActive },
            {
                try? logins.verify(
                    [1], of: Identity(.user, "anna"), from: caller.address, tool: "kvctl"
                ) {
                    verifier = try? $0.get()
                }
                return true
            },
            { verifier != nil },
            {
                audit.summarizeFailedLogins()
                audit.commands(caller.call("audit", token: 1)) { verbs = $0.map(\.verb) }
                return !verbs.isEmpty
            },
        ])
        #expect(verifier == [] && failures.value == 1)
        #expect(verbs == ["login.failed"])
    }
}
