// What operators read about overloads, checks and failure domains.

import BalanceCore
import KVBase
import Testing

@testable import ControllerCore
@testable import ControllerRuntime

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
        (Obstacle.hotKey(ShardID(4), share: 604), "one key has 60 % of the load of shard 4"),
        (.backoff(until: .origin + .seconds(100)), "pauses for another 60 s"),
        (.backoff(until: .origin), "pauses for another 0 s"),
        (.refused("no room"), "refused: no room"),
    ])
    func anOverloadNamesItsObstacle(obstacle: Obstacle, ending: String) {
        let overload = Overload(
            node: NodeLoad(id: NodeID(1), cost: 1, imbalance: 3_600), utilization: 640,
            since: .origin, obstacle: obstacle)
        let text = FindingView(overload, on: "node-1", now: .origin + .seconds(40)).text
        #expect(
            text.hasPrefix(
                "node-1 has been overloaded for 40 s, at 3.6 times its share of the load and 64 %"))
        #expect(text.hasSuffix(ending))
    }

    @Test(arguments: [true, false])
    func onlyAnAvoidableRiskIsAWarning(isAvoidable: Bool) {
        let finding = FindingView(
            DomainRisk(
                domain: FailureDomain(kind: .zone, name: "a"), isAvoidable: isAvoidable,
                groups: [GroupID(1)]))
        #expect(finding.isNotice != isAvoidable)
        #expect(!finding.severity.affectsStatus)
        #expect(finding.severity.name == (isAvoidable ? "warning" : "notice"))
        let verdict = FindingSeverity.verdict(of: [.notice, finding.severity])
        #expect(verdict == (isAvoidable ? "degraded" : "healthy"))
    }
}
