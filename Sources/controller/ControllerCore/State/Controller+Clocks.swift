// Nodes whose wall clock is ahead. Versions of records never go back, so what a leader there wrote would keep
// all later ones ahead too, in every group that takes a shard over. Such a node leads only what nobody else
// can (`keepMaintenance` asks its leaders to go); what it does lead it dates by the controller's clock
// (`ClockOffset.bounded`).

import KVBase
import ShardCore

extension Controller {
    mutating func observe(
        clocksAhead connections: [ConnectionID], now: Instant, into effects: inout ControllerEffects
    ) {
        guard isActing else { return }
        for node in nodes.elements {
            let isAhead = node.connection.map(connections.contains) ?? false
            guard isAhead != node.isClockAhead else { continue }
            let id = node.record.id
            nodes.update(id) { $0.isClockAhead = isAhead }
            decide(
                isAhead
                    ? "the clock of \(node.record.name) is ahead: its leaders are moved to "
                        + "other nodes"
                    : "the clock of \(node.record.name) is not ahead any more",
                event: .plain(isAhead ? .clockAhead : .clockCorrected),
                nodes: [id], now: now, into: &effects)
        }
    }
}
