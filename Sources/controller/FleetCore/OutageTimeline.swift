// The timeline of a node outage, derived from the controller's records in the same way for
// forecasts and real clusters, so that the two are comparable.

import ControllerCore
import ShardCore

public struct OutageTimeline: Hashable, Sendable, Codable {
    /// When the controller first marked one of the lost nodes suspect or down, in Unix milliseconds. Nil if never.
    public var missedAt: UInt64?
    /// Milliseconds from `missedAt` to the last recorded failover away from a lost node. Nil if there was none.
    public var ledAfter: UInt64?
    /// Milliseconds from `missedAt` until the last replica of the lost nodes was replaced. Nil while some are not.
    public var wholeAfter: UInt64?
    /// The number of the lost nodes' replicas that were replaced. `left` is the number of replicas still placed on
    /// those nodes.
    public var replaced = 0
    public var left = 0

    /// Derives the timeline of the named nodes' outage from the controller's decisions and operations.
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
