// What commands to shards mean for a backup.

import BackupCore
import KVBase
import ShardCore

extension RangeEvent {
    /// Describes a command that was applied at `index`, or returns nil if backups need not know of it. `before` and `after` are
    /// the states of the shard that it names.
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
            // A former copy of keys that are elsewhere.
            if case .fenced = held.phase { return nil }
            // The backup has nothing of it here, and behind a revival its table may live on.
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
    /// Returns the change that a span of entries reports for a key that one of them writes, if any. `record` is the engine's
    /// record at the end of the span, and `mark` is the span's highest sequencer.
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
    /// Whether the command's effect cannot be rebuilt from the engine's later state, so that no span may include it.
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
