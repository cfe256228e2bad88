// Changes of entries that an engine had when the node was started, and that were no longer in memory: read from the records as they
// are, without the moments in between.

import BackupCore
import KVBase
import NodeCore
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI

/// A replica's state and log at startup, from which the changes that were not uploaded are rebuilt.
struct SpanSource: Sendable {
    var group: GroupID
    var store: StoreID
    var applied: LogPosition
    /// The group's shards at the applied position.
    var shards: SortedRecords<ShardID, OwnedShard>
    /// The position just before the first of `entries`.
    var before: LogPosition
    /// The applied entries that are still in the log.
    var entries: [LogEntry]

    /// Returns whether `position` is consistent with this replica's log: the entry at its index has its term or, if
    /// there is no such entry, its term is not below the applied term.
    private func hasPassed(_ position: LogPosition) -> Bool {
        let entry = entries.first { $0.index == position.index }
        return entry.map { $0.term == position.term } ?? (position.term >= applied.term)
    }

    /// Rebuilds the changes after the position `known` from a view taken before anything new was applied. Returns nil
    /// if no applied entries remain to rebuild, or if rebuilding is impossible because whole shards were added or
    /// removed.
    func read(
        behind known: LogPosition?, from view: any EngineReader
    ) throws(DatabaseError) -> (run: GroupRun, changes: ChangeList)? {
        var (before, entries) = (before, entries[...])
        if let known, known.index > before.index, hasPassed(known) {
            entries = entries.drop { $0.index <= known.index }
            before = known
        }
        guard let last = entries.last, last.index == applied.index, last.term == applied.term,
            let changed = ChangedKeys(entries, shards: shards)
        else {
            return nil
        }
        var found: [RecordChange] = []
        func add(_ key: Bytes, _ value: UnsafeRawBufferPointer?, _ held: OwnedShard) {
            let record = value.flatMap { StoredRecord($0) }
            if var change = held.change(inSpan: changed.mark, of: key, record) {
                // Fields of a converted hash may have a sequencer from before their table, which a restore would skip.
                if changed.grown.contains(held.shard.id) { change.sequencer = changed.mark }
                found.append(change)
            }
        }
        for (id, keys) in changed.keys.sorted(by: { $0.key < $1.key }) {
            guard let held = shards[id] else { continue }
            for key in keys {
                let storageKey = StorageLayout.key(store, held.shard.table, key)
                try storageKey.withRawBytes { (storageKey) throws(DatabaseError) in
                    try view.get(storageKey) { add(key, $0, held) }
                }
            }
        }
        for id in changed.grown.sorted() {
            guard let held = shards[id] else { continue }
            let range = StorageLayout.range(store, held.shard.table, held.shard.range)
            try view.scan(range) { key, value in
                add(Bytes(key[StorageLayout.keyPrefixByteCount...]), value, held)
                return true
            }
        }
        var terms: [LogPosition] = []
        for entry in entries where entry.term != terms.last?.term ?? before.term {
            terms.append(LogPosition(index: entry.index, term: entry.term))
        }
        let run = GroupRun(
            group: group, before: before, terms: terms, through: last.index, mark: changed.mark,
            isSpan: !found.isEmpty)
        return (run, ChangeList(found))
    }
}

extension SpanSource {
    /// Captures a replica's state at startup. A quorum replica's log does not record the outcomes of its operations, so
    /// its entries are left out and its backup starts over.
    init(_ log: RecoveredGroup, _ store: ReplicaStore) {
        group = store.backedUpGroup
        self.store = store.id
        applied = store.state.applied
        shards = store.state.shards
        before = log.compacted
        entries =
            store.ranges == nil
            ? Array(log.entries.prefix { $0.index <= store.state.applied.index }) : []
    }
}
