// Applies the steps of large commits to a group's state, and keeps commands away from the shards that they lock.

import KVBase
import ShardCore

extension GroupState {
    /// Applies a step of a large commit that was logged with `sequencer`, and returns the commit's state after the
    /// step. Returns nil, and changes nothing, if the step is repeated, out of order, or does not match the shard's
    /// state.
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

    /// Throws the retryable `locked` error if the command affects a shard that a large commit has locked. The
    /// controller then sends the command again.
    func checkUnlocked(for command: LogCommand) throws(DatabaseError) {
        for held in shards.elements where held.isLocked && command.needsUnlocked(held.shard) {
            throw .locked(held.shard.id)
        }
    }
}

extension LogCommand {
    /// Whether this command would change, copy, compare or delete `shard`, and so must wait while a large commit has it
    /// locked. An import into a locked shard may continue, because imported records never replace newer ones.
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
