@testable import ControllerCore

extension Controller {
    /// Calls a part directly, without the work that ends a step, and collects the effects.
    mutating func withParts(
        into effects: inout ControllerEffects, _ body: (inout ClusterRecords, inout Outbox) -> Void
    ) {
        swap(&outbox.effects, &effects)
        body(&records, &outbox)
        swap(&outbox.effects, &effects)
    }

    mutating func execute(_ proposal: Proposal, into effects: inout ControllerEffects) {
        withParts(into: &effects) { RuleScheduler.execute(proposal, &$0, &$1) }
    }
}
