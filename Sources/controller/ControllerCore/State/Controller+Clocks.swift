// Handles nodes whose wall clock is ahead. Record versions never decrease, so a leader there would
// push all later versions ahead, in every group that takes over a shard. Such a node therefore
// leads only if no other can (`keepMaintenance` moves its leaders away), and then dates its writes
// by the controller's clock (`ClockOffset.bounded`).

import KVBase
import ShardCore

extension Controller {
    mutating func observe(
        clocksAhead connections: [ConnectionID], now: Instant, into effects: inout ControllerEffects
    ) {
        guard isActive else { return }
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
