// How the loss of nodes went, as the controller's own records tell: the same of a forecast and of the real cluster, so that
// both can be compared.

import ControllerCore
import KVBase
import ShardCore

public struct Course: Hashable, Sendable, Codable {
    /// When the first of the nodes was missed; milliseconds since 1970. Nil: none was.
    public var missedAt: UInt64?
    /// Milliseconds from then on until others led what they had led; nil: they led nothing, or nobody does yet.
    public var ledAfter: UInt64?
    /// Likewise until the last of their replicas was replaced; nil while some are not.
    public var wholeAfter: UInt64?
    /// Replicas of theirs that were replaced, and that they still have in the records.
    public var replaced = 0
    public var left = 0

    /// Of the nodes with these names, as far as these decisions and operations tell. Below level 3 controllers do not note
    /// who leads.
    init(
        of names: [String], in controller: Controller, _ decisions: [Decision],
        _ operations: [OperationRecord]
    ) {
        let nodes = controller.nodes.elements.filter { names.contains($0.record.name) }
        left = nodes.reduce(0) { $0 + $1.replicas }
        let missed = decisions.first { decision in
            switch decision.event {
            // A node that the controller has never heard from is down without being suspect first.
            case .nodeSuspect(let name, _), .nodeDown(let name, _): names.contains(name)
            default: false
            }
        }
        guard let missed = missed?.at else { return }
        missedAt = missed
        let led = decisions.last { decision in
            guard decision.kind == .leaders, decision.at >= missed,
                case .leadersChanged(let from, let reason) = decision.event
            else { return false }
            return names.contains(from) && !reason.isEmpty
        }
        ledAfter = led.map { $0.at - missed }
        let replacements = operations.filter { record in
            record.kind == .replaceReplica && record.step == .done && record.startedAt >= missed
                && nodes.contains { $0.record.id == record.old.node }
        }
        replaced = replacements.count
        guard left == 0 else { return }
        // The clock may have been set back meanwhile.
        wholeAfter = replacements.map(\.endedAt).max().map { $0 - min($0, missed) }
    }
}
