import KVBase
import NodeCore
import ShardCore

/// The turns that a leader keeps for controllers' commands which have met a large commit. No long program or large
/// commit begins on a shard until the command is repeated, or a series of commits could starve it.
struct CommandTurns {
    /// How long a turn is kept after the last refusal. Controllers repeat a command every second.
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

    /// Ends the turns that the command has used.
    mutating func didApply(_ command: LogCommand) {
        turns.removeAll { command.needsUnlocked($0.shard) }
    }

    /// Keeps a turn on all shards, because the backup's watermark belongs to the group.
    mutating func keepForMark(at now: Instant) { markUntil = now + Self.patience }

    mutating func didLogMark() { markUntil = .origin }
}
