// Applies the steps of large commits to the open batch. Every replica gets the same outcomes.

import KVBase
import LeaderCommands
import NodeCore
import ShardCore
import ValueCore

extension ReplicaStore {
    /// The lowest sequencer of the commits that are decided but not finished; nil if there is none. The records do not
    /// reflect the log from that sequencer on, so backups must not rely on them.
    var firstIncompleteCommit: Sequencer? {
        lockedShards.compactMap { state.shards[$0]?.commit?.decision?.sequencer }.min()
    }

    func apply(_ step: CommitStep, _ sequencer: Sequencer) throws(DatabaseError) {
        guard let commit = changes.contents.state.apply(step, sequencer: sequencer) else {
            if case .begin = step.action {
                changes.endedCommits.append(.init(id: step.id, result: nil))
            }
            return
        }
        switch step.action {
        case .begin, .decide: changes.changedState = true
        case .stage(let part, let content):
            changes.movedCursor = true
            StorageLayout.partKey(id, step.shard, ofCommit: part).withUnsafeBytes { key in
                // Keep the stored part out of the backup, which gets its records when they are applied.
                changes.importing { changes.put(key, hash: stableHash(key), sequencer, content) }
            }
        case .apply(let part):
            (changes.movedCursor, changes.endsSpan) = (true, true)
            try applyEffects(takePart(part, of: step.shard), in: step.shard, commit.decision!)
        case .finish:
            changes.changedState = true
            var result: Bytes = []
            for part in commit.appliedPartCount..<commit.stagedPartCount {
                result += try takePart(part, of: step.shard)
            }
            if let number = commit.number { changes.settled.append(number) }
            let outcome = EngineChanges.Outcome(
                waiter: .noOne, found: false, sequencer: sequencer, response: result,
                proposed: changes.proposed, inherited: commit.number)
            changes.endedCommits.append(.init(id: step.id, result: outcome))
        case .abort:
            changes.changedState = true
            let parts = StorageLayout.commitParts(id, of: step.shard)
            changes.clear(parts)
            changes.endedCommits.append(
                .init(
                    id: step.id, result: nil, deletedParts: commit.stagedPartCount > 0 ? parts : nil
                ))
        }
    }

    /// Deletes a stored part of the shard's large commit in the open batch, and returns its content. Throws if the part
    /// is missing.
    private func takePart(_ part: UInt32, of shard: ShardID) throws(DatabaseError) -> Bytes {
        try StorageLayout.partKey(id, shard, ofCommit: part).withRawBytes {
            (key) throws(DatabaseError) in
            let hash = stableHash(key)
            let content = try changes.withRecord(of: key, hash: hash, in: engine) {
                $0.map { Bytes($0.value.content) }
            }
            guard let content else {
                throw DatabaseError(
                    .malformed,
                    "stored changes of shard \(shard) are missing from the storage engine")
            }
            changes.importing { changes.remove(key, hash: hash, .zero) }
            return content
        }
    }

    /// Applies the log operations of a part as if they were in a log entry. The shard's lock does not apply to them.
    private func applyEffects(_ part: Bytes, in shard: ShardID, _ decision: LargeCommit.Decision)
        throws(DatabaseError)
    {
        let owned = changes.contents.state.shards[shard]!
        try part.withRawBytes { (bytes) throws(DatabaseError) in
            var reader = ByteReader(bytes)
            while !reader.isAtEnd {
                let effect = try ClientOperation(from: &reader)
                if let (transfer, index) = LoggedReplyPiece.parse(effect.key) {
                    // The content follows the flags of a value without an expiry time.
                    let content = UnsafeRawBufferPointer(rebasing: effect.value.dropFirst())
                    changes.replyPieces.append((transfer, index, Bytes(content)))
                    continue
                }
                try key.set(id, owned, effect.key)
                try apply(effect, in: owned, decision.sequencer, nil)
            }
        }
    }
}
