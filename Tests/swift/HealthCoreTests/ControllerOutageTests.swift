// The finding for a cluster without an active controller.

import HealthCore
import Testing

@Suite struct ControllerOutageTests {
    @Test func aHaltOutranksControllersThatDoNotRespond() {
        let finding = Finding.noActiveController(
            unreachable: ["a"], standby: ["b", "c"], halted: ["b"])
        #expect(finding.code == .noActiveController)
        #expect(finding.subjects == [.controller("b")])
        #expect(finding.runbook == "Runbooks/KVMetadataWentBack.md")
        #expect(finding.advice.contains("kvctl metadata recover"))
    }

    @Test func otherOutagesHaveTheRunbookOfTheirCode() {
        let finding = Finding.noActiveController(unreachable: ["a"], standby: ["b"], halted: [])
        #expect(finding.subjects == [.controller("a")])
        #expect(finding.runbook == "Runbooks/RK007.md")
    }
}
