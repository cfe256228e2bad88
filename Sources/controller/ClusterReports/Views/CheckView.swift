// The prediction of a decision and its result, as `kvctl cluster why --json` has them.

import AdminAPI
import BalanceCore
import ControllerCore

extension CheckView {
    init(_ check: DecisionCheck) {
        self.init(
            id: check.id, beforePermille: check.before, expectedPermille: check.expected,
            measuredPermille: check.measured, verdict: "\(check.verdict)")
    }
}

extension [Decision] {
    /// Returns the decisions with each balancing verdict copied into the earlier decisions that made its prediction, so
    /// that a filter or limit cannot separate prediction and verdict.
    func withVerdicts() -> [Decision] {
        var results: [UInt64: DecisionCheck] = [:]
        var decisions = self
        for index in indices.reversed() {
            guard let check = self[index].check else { continue }
            if check.verdict != .pending {
                results[check.id] = check
            } else if let result = results[check.id] {
                decisions[index].check?.measured = result.measured
                decisions[index].check?.verdict = result.verdict
            }
        }
        return decisions
    }
}
