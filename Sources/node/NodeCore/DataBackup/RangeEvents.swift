// What commands to shards mean for a backup.

import BackupCore
import KVBase
import ShardCore

extension RangeEvent {
    /// Creates the backup's event for a shard command that was applied at `index`. Returns nil if the command changed
    /// nothing or does not concern backups. `before` and `after` are the states of the command's shard before and after
    /// it was applied.
    public init?(
        _ command: LogCommand, before: OwnedShard?, after: OwnedShard?, index: LogIndex,
        sequencer: Sequencer
    ) {
        // Refused, or repeated.
        guard before != after, let held = after ?? before else { return nil }
        let kind: Kind
        switch command {
        case .createShard: kind = .created(held.partitioning)
        case .dropShard:
            // The group drops its old copy of keys that have moved to another group.
            if case .fenced = held.phase { return nil }
            // The backup has none of this shard's records for this group, and after a quorum recovery its table may
            // still exist.
            if case .importing(.archive, _, _) = held.phase { return nil }
            kind = .dropped
        case .shard(.fence):
            guard case .fenced(let target, let floor, _) = held.phase else { return nil }
            kind = .fenced(to: target, floor: floor)
        case .shard(.activate(_, _, let source, let floor)),
            .shard(.takeOver(_, _, let source, let floor)):
            kind = .activated(from: source, floor: floor)
        case .shard(.adopt): kind = .adopted
        case .shard, .ingested, .resync, .sourceRevived: return nil
        }
        self.init(
            index: index, sequencer: sequencer, table: held.shard.table, range: held.shard.range,
            kind: kind)
    }
}

extension OwnedShard {
    /// Returns the change to back up for `key`, which was written in a span: a run of log entries whose changes are
    /// rebuilt from the engine after a crash. `record` is the engine's record at the end of the span, and `mark` is the
    /// span's highest sequencer. Returns nil if the shard is fenced, or if it is importing and has no record of the
    /// key.
    public func change(
        inSpan mark: Sequencer, of key: Bytes, _ record: StoredRecord?
    ) -> RecordChange? {
        var change = RecordChange(table: shard.table, key: key, sequencer: mark, record: nil)
        if let record {
            change.sequencer = record.sequencer
            if !record.isTombstone { change.record = Bytes(record.body) }
        }
        switch phase {
        case .owned: return change
        // What is absent may not be copied yet.
        case .importing: return record == nil ? nil : change
        // Nothing has changed since the fence, which came before the span.
        case .fenced: return nil
        }
    }
}

extension LogCommand {
    /// Whether the command adds, fences, removes or flushes a shard, so that the backup cannot rebuild the changes
    /// around it from the engine's later state. A span (a run of log entries rebuilt after a crash) must not include
    /// such a command.
    public var endsSpan: Bool {
        switch self {
        case .createShard, .dropShard, .shard(.fence), .shard(.activate), .shard(.release),
            .shard(.adopt), .shard(.flush), .shard(.takeOver), .shard(.releaseHandedOver):
            true
        case .shard, .ingested, .resync, .sourceRevived: false
        }
    }

    /// The shard that the command names. For a split or a merge, it is the left one.
    public var shardID: ShardID {
        switch self {
        case .createShard(let owned): owned.shard.id
        case .dropShard(let shard): shard.id
        case .shard(let command): command.shard
        case .ingested(let range): range.shard
        case .sourceRevived(let id, _): id
        case .resync: .none
        }
    }
}
