// Stops the background work of a paused restore or drill.

import KVBase
import ShardCore

extension Controller {
    /// Cancels verifications, which restart on resume, and holds the copies that a previous controller started.
    mutating func holdParts(of id: OperationID, now: Instant) {
        guard let status = operations[id], operations.isHeldBack(status.record),
            let progress = status.restore
        else { return }
        let verifying = progress.parts.filter { $0.phase == .verifying }
        var ended: [UInt64] = []
        operations.update(id) { ended = $0.restore?.restartVerifications(now: now) ?? [] }
        for command in ended { outbox.forget(command) }
        guard now >= status.holdAgainAt || !ended.isEmpty else { return }
        let again = now + settings.commandTimeout
        operations.update(id) { $0.holdAgainAt = again }
        for part in verifying + progress.waiting.filter({ shards.copies[$0.shard] != nil }) {
            // A drill must not pause the move of a live shard.
            guard let shard = shards[part.shard], owners[shard.id] == nil,
                operations.working(on: shard.id) == nil
            else { continue }
            holdOnAllReplicas(shard.id, of: shard.group)
        }
    }
}
