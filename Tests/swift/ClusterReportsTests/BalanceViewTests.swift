// What operators read about overloads, checks and failure domains.

import AdminAPI
import BalanceCore
import HealthCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ClusterReports
@testable import ControllerCore

@Suite struct BalanceViewTests {
    @Test func aStepShowsTheResultOfItsOwnRound() {
        let checks = [
            DecisionCheck(id: 1, before: 3_000, expected: 1_100), nil,
            DecisionCheck(id: 1, before: 3_000, expected: 1_100, measured: 2_950, verdict: .missed),
            DecisionCheck(id: 2, before: 2_950, expected: 1_050),
        ]
        let decisions = checks.map { check in
            var decision = Decision(
                number: 1, at: 0, nodes: [], group: .none, operation: .none, text: "step")
            decision.check = check
            return decision
        }
        let missed = "step; expected imbalance 3.0 -> 1.1, measured 2.95 (missed)"
        #expect(
            decisions.withVerdicts().map(\.fullText)
                == [missed, "step", missed, "step; expected imbalance 2.95 -> 1.05"])
    }

    @Test(arguments: [
        (Obstacle.hotKey(ShardID(4), share: 604), "hot key"),
        (.backoff(until: .origin + .seconds(100)), "backoff"),
        (.backoff(until: .origin), "expired backoff"),
        (.refused("no room"), "refused"),
    ])
    func anOverloadNamesItsObstacle(obstacle: Obstacle, name: String) {
        let overload = Overload(
            node: NodeLoad(id: NodeID(1), cost: 1, imbalance: 3_600), utilization: 640,
            since: .origin, obstacle: obstacle)
        let text = Finding(overload, on: "node-1", now: .origin + .seconds(40)).text
        #expect(Golden.mismatch(text, name) == nil)
    }

    @Test(arguments: [(960, "exhausted quota"), (0, "run queue")] as [(UInt32, String)])
    func anOverloadNamesWhatWithholdsCPU(throttled: UInt32, name: String) {
        var vitals = NodeVitals(cpu: 30)
        (vitals.waiting, vitals.throttled, vitals.quotaUse) = (900, throttled, throttled / 2)
        let overload = Overload(
            node: NodeLoad(id: NodeID(1), cost: 1, imbalance: 1_000), utilization: 960,
            since: .origin, obstacle: .allNodesBusy)
        let finding = Finding(overload, on: "node-1", vitals: vitals, now: .origin + .seconds(40))
        #expect(Golden.mismatch(finding.text, name) == nil)
    }

    @Test(arguments: [true, false])
    func onlyAnAvoidableRiskIsAWarning(isAvoidable: Bool) {
        let finding = Finding(
            DomainRisk(
                domain: FailureDomain(kind: .zone, name: "a"), isAvoidable: isAvoidable,
                groups: [GroupID(1)]))
        #expect(finding.severity.isNotice != isAvoidable)
        #expect(!finding.severity.affectsStatus)
        #expect(finding.severity.name == (isAvoidable ? "warning" : "notice"))
        let verdict = finding.severity.verdict
        #expect(verdict == (isAvoidable ? "degraded" : "healthy"))
    }
}
