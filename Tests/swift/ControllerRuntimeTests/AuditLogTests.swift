import AdminAPI
import KVBase
import Testing

@testable import ControllerRuntime

@Suite struct AuditLogTests {
    @Test func aRequestIsStoredWithItsResponseAndWithoutItsSecret() throws {
        let controller = try SingleController()
        let (audit, caller) = (AuditLog(core: controller.core), SilentCaller())
        let call = caller.call("user.change", token: 7)
        #expect(audit.begin(call, arguments: [:]) == nil, "a standby records nothing")
        var commands: [AuditedCommandView] = []
        try controller.run([
            { controller.core.isActive },
            {
                #expect(audit.begin(call, arguments: ["name": "anna", "secret": "s3"]) != nil)
                audit.finish(DatabaseError(.refused, "not today"), 7, of: caller.id)
                #expect(audit.openRequest(7, of: caller.id) == nil)
                audit.flush()
                return true
            },
            {
                audit.commands(call) { commands = $0 }
                return commands.last?.text == "not today"
            },
        ])
        #expect(commands.map(\.verb) == ["user.change"])
        #expect(commands.last?.arguments == #"{"name":"anna"}"#)
    }
}
