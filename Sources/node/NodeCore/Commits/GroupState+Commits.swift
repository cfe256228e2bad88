// Applies the steps of large commits to a group's state, and keeps commands away from the shards that they lock.

import KVBase
import ShardCore

extension GroupState {
    /// Applies a step that was logged with `sequencer`, and returns its commit as the step leaves it. Returns nil, and
    /// changes nothing, if the step does not fit the state.
    public mutating func apply(_ step: CommitStep, sequencer: Sequencer) -> LargeCommit? {
        if case .begin(let number) = step.action {
            guard var held = try? owned(step.shard, step.epoch) else { return nil }
            held.commit = LargeCommit(id: step.id, number: number)
            shards.set(held, for: step.shard)
            return held.commit
        }
        guard var held = shards[step.shard], var commit = held.commit, commit.id == step.id,
            commit.advance(by: step.action, sequencer: sequencer)
        else { return nil }
        switch step.action {
        case .finish, .abort: held.commit = nil
        default: held.commit = commit
        }
        shards.set(held, for: step.shard)
        return commit
    }

    /// Throws if the command must wait for a locked shard. The error makes the controller send it again.
    func checkUnlocked(for command: LogCommand) throws(DatabaseError) {
        for held in shards.elements where held.isLocked && command.needsUnlocked(held.shard) {
            throw .locked(held.shard.id)
        }
    }
}

extension LogCommand {
    /// Whether it would change, copy, compare or delete the shard. A copy into a locked shard continues, because it
    /// yields to newer records.
    public func needsUnlocked(_ shard: Shard) -> Bool {
        switch self {
        case .shard(.advance), .ingested, .sourceRevived, .resync: false
        case .shard(.raiseEpoch(let table, _)): shard.table == table
        case .shard(.merge(let id, _, let neighbour, _)): shard.id == id || shard.id == neighbour
        case .shard(.adopt(let new, _, _)):
            shard.table == new.table && shard.range.overlaps(new.range)
        case .shard, .createShard, .dropShard: shard.id == shardID
        }
    }
}

extension DatabaseError {
    /// The retryable error for a request or command that meets a large commit.
    public static func locked(_ shard: ShardID) -> DatabaseError {
        DatabaseError(
            .unavailable,
            "shard \(shard) is storing the changes of a large script or transaction; try again")
    }
}
