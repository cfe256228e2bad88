// What a new cluster is told that it lacks.

import HealthCore
import Testing

@Suite struct DeploymentFindingsTests {
    private func codes(
        machines: Int = 3, routers: Int = 2, zones: Set<String> = ["a", "b"],
        isBackedUp: Bool = true, hasDataBackup: Bool = true
    ) -> [String] {
        DeploymentFindings(
            machines: machines, routers: routers, zones: zones, isBackedUp: isBackedUp,
            hasDataBackup: hasDataBackup
        )
        .findings.map(\.code.rawValue)
    }

    @Test func whatIsMissingIsNamed() {
        #expect(codes() == [])
        #expect(codes(routers: 1) == ["RK005"])
        #expect(codes(routers: 0) == [], "that is critical, and said elsewhere")
        #expect(codes(zones: [""]) == ["RK033"])
        #expect(codes(zones: ["all"]) == [], "somebody has thought of it")
        #expect(codes(isBackedUp: false) == ["RK067"])
        #expect(codes(hasDataBackup: false) == ["RK068"])
        #expect(codes(machines: 1, routers: 1, zones: [""], isBackedUp: false) == [])
    }
}
