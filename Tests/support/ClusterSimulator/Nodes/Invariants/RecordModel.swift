// The newest record of every key, by the writes that took effect in any group.

import BackupCore
import KVBase
import NodeCore
import ShardCore
import StorageAPI

@testable import NodeRuntime
@testable import SimulationKit

/// Copies, snapshots and recovery must leave each replica with exactly these records.
struct RecordModel {
    /// Both by storage key without the store. Deleted keys keep their sequencer.
    private var records = SortedMap()
    private var sequencers: [Bytes: Sequencer] = [:]
    /// Their records come from a backup or from damage, not only from writes.
    private var ignoredTables: Set<TableID> = []

    mutating func ignore(_ table: TableID) { ignoredTables.insert(table) }

    /// Takes the writes of the store's last batch. `known`: the group's newest state before it.
    /// `overlaps`: another replica has already applied the start of the batch.
    mutating func takeBatch(of store: ReplicaStore, after known: GroupState, overlaps: Bool)
        throws(Violation)
    {
        var flushes = store.changes.events.filter {
            $0.kind == .flushed && (!overlaps || $0.sequencer > known.floor)
        }[...]
        defer { for event in flushes { flush(event) } }
        guard !store.changes.recorded.isEmpty else { return }
        let writable = (Array(known.shards.elements) + store.state.shards.elements)
            .filter(\.isWritable).map { Self.range(of: $0.shard) }
        // The records of a large commit have the sequencer of its decision, which is below the floor.
        let incomplete = known.shards.elements.compactMap { $0.commit?.decision?.sequencer }
        for (key, value, sequencer) in Self.writes(in: store.changes)
        where !overlaps || sequencer > known.floor || incomplete.contains(sequencer) {
            while let next = flushes.first, next.sequencer <= sequencer {
                flush(flushes.removeFirst())
            }
            guard writable.contains(where: { $0.contains(key) }) else {
                throw Violation(
                    description: "\(Self.name(key)) was written in a fenced or foreign shard")
            }
            if let last = sequencers.updateValue(sequencer, forKey: key), last > sequencer {
                throw Violation(
                    description: "\(Self.name(key)) was written with \(sequencer) after \(last)")
            }
            key.withUnsafeBytes { key in
                guard let value else {
                    _ = records.remove(key)
                    return
                }
                value.withUnsafeBytes { records.put(key, $0) }
            }
        }
    }

    private mutating func flush(_ event: RangeEvent) {
        var keys: [Bytes] = []
        records.forEach(in: StorageLayout.range(StoreID(0), event.table, event.range).withoutStore)
        { key, _ in keys.append(Bytes(key)) }
        for key in keys {
            sequencers[key] = event.sequencer
            key.withUnsafeBytes { _ = records.remove($0) }
        }
    }

    /// The store must have applied the group's newest entry. Returns the number of records compared.
    func compare(with store: ReplicaStore) throws(Violation) -> Int {
        var count = 0
        for owned in store.state.shards.elements
        where owned.isWritable && !ignoredTables.contains(owned.shard.table) {
            var complete = owned.shard
            if case .importing(_, _, let cursor?) = owned.phase { complete.range.end = cursor }
            count += try compare(complete, with: store)
        }
        return count
    }

    private func compare(_ shard: Shard, with store: ReplicaStore) throws(Violation) -> Int {
        var found = SortedMap()
        // A corrupt disk cannot be compared.
        let scanned: Void? = try? store.engine.scan(
            StorageLayout.range(store.id, shard.table, shard.range)
        ) { key, value in
            if Self.isLive(value) { found.put(Self.withoutStore(key), value) }
            return true
        }
        guard scanned != nil else { return 0 }
        for (one, other) in [(records, found), (found, records)] {
            var differing: Bytes?
            one.forEach(in: Self.range(of: shard)) { key, value in
                let isEqual = other.get(key) { $0.map { compareBytes($0, value) } == 0 }
                if !isEqual { differing = Bytes(key) }
            }
            guard let key = differing else { continue }
            throw Violation(
                description: "shard \(shard.id) has \(Self.version(of: key, in: found)) for"
                    + " \(Self.name(key)), but the last write left \(Self.version(of: key, in: records))"
            )
        }
        return found.count
    }

    /// A nil value is a deletion.
    private static func writes(in changes: EngineChanges) -> [(Bytes, Bytes?, Sequencer)] {
        var batch = changes.batch
        let start = batch.retainOperations()
        let operations = batch.removeRetained()
        return changes.recorded.map { change in
            operations.withOperation(at: start + change.index) { operation in
                switch operation {
                case .put(let key, let value):
                    (Bytes(withoutStore(key)), isLive(value) ? Bytes(value) : nil, change.sequencer)
                case .delete(let key): (Bytes(withoutStore(key)), nil, change.sequencer)
                case .deleteRange: preconditionFailure("range deletions are not noted")
                }
            }
        }
    }

    private static func isLive(_ value: UnsafeRawBufferPointer) -> Bool {
        StoredRecord(value)?.isTombstone != true
    }

    private static func withoutStore(_ key: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(rebasing: key[StorageLayout.storeByteCount...])
    }

    private static func range(of shard: Shard) -> KeyRange {
        StorageLayout.range(StoreID(0), shard.table, shard.range).withoutStore
    }

    private static func name(_ key: Bytes) -> String {
        let table = key.prefix(4).reduce(0) { $0 << 8 | Int($1) }
        return
            "key \(String(decoding: key.dropFirst(4), as: UTF8.self).debugDescription) of table \(table)"
    }

    private static func version(of key: Bytes, in map: SortedMap) -> String {
        key.withUnsafeBytes { key in
            map.get(key) {
                $0.flatMap { StoredRecord($0) }.map { "version \($0.sequencer)" } ?? "no record"
            }
        }
    }
}
