import Foundation
import KVBase
import Testing

@testable import Scoreboard

/// The quick version of `make unattended`, and controls which show that each measure can fail.
@Suite struct UnattendedTests {
    private static let death = Incident(kind: .deadNode, start: 50_000, seconds: 7_200)
    private static let reboots = [70_000, 75_000, 80_000].map {
        Incident(kind: .reboot, start: $0, seconds: 230)
    }

    private static func day(
        _ incidents: [Incident], nodes: Int = 6, hasLogs: Bool = false,
        settings: [(name: String, value: String)] = []
    ) -> UnattendedReport {
        let report = UnattendedRun.run(
            nodes: nodes, days: 1, seed: 1, settings: settings, incidents: incidents,
            hasLogs: hasLogs)
        #expect(report.failure == nil)
        return report
    }

    @Test func aDayWithEveryKindOfIncident() {
        let report = UnattendedRun.run(nodes: 6, days: 1, seed: 1)
        let figures: Comment = "\n\(report)\n\(report.command)"
        #expect(report.meetsTargets && report.clients.unavailable == 0, figures)
        // A leader that stays behind a slow link fails about one request in a hundred.
        #expect(report.clients.errors < report.clients.requests / 1_000, figures)
        #expect(report.needlessPages.isEmpty, figures)
    }

    @Test func aDeathAndRebootsCostLittle() {
        let report = Self.day([Self.death] + Self.reboots)
        #expect(report.meetsTargets, "\n\(report)")
        #expect(report.clients.errors == 0 && report.pager.pages.isEmpty, "\n\(report)")
        #expect(report.copies.missedInReboots > 0 && report.redundancy.clusterSeconds > 3 * 230)
        #expect(report.copies.moved >= report.copies.minimumForFailures)
        #expect(report.copies.begunDuringReboots == 0, "\n\(report)")
    }

    @Test func withoutAGracePeriodRebootsAreCopied() {
        let report = Self.day([Self.death] + Self.reboots, settings: [("repair.grace", "0s")])
        #expect(report.misses == [.reboots, .bytes], "\n\(report)")
    }

    @Test func withoutRepairAReplicaStaysMissing() {
        let report = Self.day([Self.death], settings: [("repair", "off")])
        #expect(report.misses.contains(.repair), "\n\(report)")
    }

    @Test func withoutRulesALogFillsItsDisks() {
        let rules = ["repair", "rebalance", "split.large"]
        let report = Self.day([], hasLogs: true, settings: rules.map { ($0, "off") })
        #expect(report.misses.contains(.space), "\n\(report)")
        #expect(report.pager.pages.contains { $0.condition.alert == .diskLow })
    }

    @Test func aLostMajorityFailsRequestsAndPages() {
        var death = Self.death
        death.start = 86_000
        let report = Self.day([death, death, death], nodes: 4)
        #expect(report.clients.unavailable > 0, "\n\(report)")
        #expect(report.pager.pages.map(\.condition.subject) == ["RK010"], "\n\(report)")
        #expect(report.needlessPages.isEmpty)
    }

    @Test(arguments: [(nil, true), (10, true), (950, false)] as [(Int?, Bool)])
    func aPageIsNeedlessUnlessARecoveryEndsIt(recoveredAt: Int?, isNeedless: Bool) {
        var report = UnattendedReport(nodes: 6, days: 1, seed: 1, incidents: [])
        // The first finding ends before its alert fires.
        for (second, findings) in [
            (0, ["RK010"]), (30, []), (60, ["RK010"]), (120, ["RK010"]), (150, ["RK010"]),
            (1_000, []),
        ] {
            report.pager.evaluate(
                at: second, criticalFindings: findings, [], ClientLedger(),
                recoveredAt: recoveredAt)
        }
        #expect(report.pager.pages.map(\.second) == [120])
        #expect(report.misses == (isNeedless ? [.pages] : []))
    }

    @Test func thePagerFollowsTheShippedAlertRules() throws {
        let folder = URL(filePath: #filePath).deletingLastPathComponent()
            .appending(path: "../../../dashboards/prometheus/alerts").standardized
        let rules = try FileManager.default.contentsOfDirectory(atPath: folder.path).flatMap {
            try String(contentsOf: folder.appending(path: $0), encoding: .utf8)
                .components(separatedBy: "- alert: ")
        }
        for alert in Pager.Alert.allCases {
            let rule = try #require(
                rules.first {
                    $0.hasPrefix(alert.rawValue + "\n") && $0.contains("severity: critical")
                },
                "\(alert.rawValue) no longer pages")
            let minutes = rule.firstMatch(of: /\n +for: (\d+)m\n/).flatMap { Int($0.1) } ?? 0
            #expect(alert.pendingSeconds == 60 * minutes, "\(alert.rawValue)")
        }
    }

    @Test func aSeedRepeatsItsRun() {
        #expect(Self.day([Self.death], nodes: 4) == Self.day([Self.death], nodes: 4))
    }
}
