import KVBase

/// Decides in which order programs get a shard that they must hold, so that neither short nor long programs starve.
/// `ProgramQueue` tells it, in each round of evaluations, which programs still wait.
struct HoldOrder {
    /// The shards on which a long program of this round waits to start a run that will hold them.
    private var awaited: Set<ShardID> = []
    /// The shards with short programs that a hold delayed in the last round, and those found so far in this round.
    private var delayed: Set<ShardID> = []
    private var nextDelayed: Set<ShardID> = []

    /// Whether a large commit on the shard must queue behind an earlier long program.
    func isAwaited(_ shard: ShardID) -> Bool { awaited.contains(shard) }

    /// Whether short programs must run before a long one may hold the shard again.
    func hasDelayedPrograms(_ shard: ShardID) -> Bool { delayed.contains(shard) }

    mutating func longProgramDidWait(for shards: [ShardID]) { awaited.formUnion(shards) }

    mutating func shortProgramWasDelayed(on shards: some Sequence<ShardID>) {
        nextDelayed.formUnion(shards)
    }

    /// Ends a round. Returns true if a shard has no delayed programs any more, so that another round is due.
    mutating func endRound() -> Bool {
        defer { (awaited, delayed, nextDelayed) = ([], nextDelayed, []) }
        return !delayed.isSubset(of: nextDelayed)
    }
}
