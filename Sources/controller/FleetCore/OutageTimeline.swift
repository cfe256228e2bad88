// The timeline of a node outage, derived from the controller's records in the same way for
// forecasts and real clusters, so that the two are comparable.

import ControllerCore
import ShardCore

public struct OutageTimeline: Hashable, Sendable, Codable {
    /// When the first of the nodes was missed, in milliseconds since 1970, or nil if none was.
    public var missedAt: UInt64?
    /// Milliseconds until their groups had new leaders. Nil if they led none or failover is
    /// incomplete.
    public var ledAfter: UInt64?
    /// Milliseconds until the last of their replicas was replaced. Nil while some are not.
    public var wholeAfter: UInt64?
    /// The number of their replicas that were replaced, and that the records still place on them.
    public var replaced = 0
    public var left = 0

    /// The timeline of the named nodes, from these decisions and operations. Leader changes are not
    /// recorded below format version 3.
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
