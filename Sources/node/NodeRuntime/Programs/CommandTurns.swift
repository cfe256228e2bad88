import KVBase
import NodeCore
import ShardCore

/// Reserves shards for controller commands that were refused because a large commit had locked the shard. During such a
/// reservation, or *turn*, no long program or large commit begins on the shard. Otherwise a series of commits could
/// starve the command.
struct CommandTurns {
    /// How long a shard stays reserved for a controller's command after the command was last refused. Controllers
    /// repeat a command every second.
    static let patience = Nanoseconds.seconds(3)

    private var turns: [(shard: Shard, until: Instant)] = []
    private var markUntil = Instant.origin

    func isKept(on shard: ShardID, at now: Instant) -> Bool {
        now < markUntil || turns.contains { $0.shard.id == shard && now < $0.until }
    }

    mutating func keep(on shard: Shard, at now: Instant) {
        turns.removeAll { $0.shard.id == shard.id || $0.until <= now }
        turns.append((shard, now + Self.patience))
    }

    /// Ends the reservations of the shards that the applied `command` needed unlocked.
    mutating func didApply(_ command: LogCommand) {
        turns.removeAll { command.needsUnlocked($0.shard) }
    }

    /// Reserves all shards for `patience`, so that the leader can log a backup watermark, which applies to the whole
    /// group.
    mutating func keepForMark(at now: Instant) { markUntil = now + Self.patience }

    mutating func didLogMark() { markUntil = .origin }
}
