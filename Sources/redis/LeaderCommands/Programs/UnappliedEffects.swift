// The effects that a leader has evaluated and not yet applied. Later programs read them in place of the engine's records.

import KVBase
import ShardCore
import ValueCore

public struct UnappliedEffects {
    public struct Key: Hashable, Sendable {
        public let table: TableID
        public let key: HashedBytes

        public init(_ table: TableID, _ key: HashedBytes) {
            self.table = table
            self.key = key
        }
    }

    /// The latest version of a record that programs have written, waiting to be put into the next log entry.
    public struct Staged {
        public let shard: ShardID
        public let epoch: Epoch
        public let key: Bytes
        public let value: NewValue?
    }

    private struct Version {
        var value: NewValue?
        /// The log entry that has this version; nil while it is staged.
        var entry: LogIndex?
    }

    private var versions: [Key: Version] = [:]
    private var staged: [(key: Key, shard: ShardID, epoch: Epoch)] = []
    /// The keys that each unapplied entry writes, in log order.
    private var logged: [(entry: LogIndex, keys: [Key])] = []
    /// For each table, the last unapplied entry that writes collection pages which are not in `versions`.
    private var otherPages: [TableID: LogIndex] = [:]
    /// An upper bound on the bytes that the staged records, which are not logged yet, will take in the log.
    public private(set) var stagedBytes = 0

    public init() {}

    /// The record's unapplied value: `.some(nil)` for a deletion, and nil if the engine has the latest version.
    public subscript(key: Key) -> NewValue?? {
        guard !versions.isEmpty, let version = versions[key] else { return .none }
        return .some(version.value)
    }

    /// Returns the table's keys that have an unapplied write, in order and without reserved keys. `entry` is nil for a
    /// deletion.
    public func changedKeys(of table: TableID) -> [(key: Bytes, entry: KeyPage.Entry?)] {
        versions.compactMap { key, version -> (key: Bytes, entry: KeyPage.Entry?)? in
            let name = key.key.bytes
            guard key.table == table, !name.withUnsafeBytes(ReservedKey.isReserved) else {
                return nil
            }
            return (
                name,
                version.value.map { KeyPage.Entry(key: name, kind: $0.kind, deadline: $0.deadline) }
            )
        }.sorted { compareBytes($0.key, $1.key) < 0 }
    }

    public func hasPages(of table: TableID) -> Bool {
        otherPages[table] != nil
            || versions.contains { $0.key.table == table && $0.value.value?.kind == .page }
    }

    /// Records that the log entry `entry` writes collection pages of the table, which no program can read before it is
    /// applied.
    public mutating func recordPages(of table: TableID, in entry: LogIndex) {
        otherPages[table] = entry
    }

    public mutating func stage(
        _ effect: ProgramEffect, of table: TableID, in shard: ShardID, _ epoch: Epoch
    ) {
        let key = Key(table, effect.key)
        let former = versions.updateValue(Version(value: effect.value), forKey: key)
        let size = effect.value?.content.count ?? 0
        if let former, former.entry == nil {
            stagedBytes += max(0, size - (former.value?.content.count ?? 0))
        } else {
            staged.append((key, shard, epoch))
            stagedBytes += effect.key.bytes.count + size + 48
        }
    }

    /// Removes and returns the staged records, all of which the caller must log in `entry`.
    public mutating func takeStaged(for entry: LogIndex) -> [Staged] {
        defer { (staged, stagedBytes) = ([], 0) }
        if !staged.isEmpty { logged.append((entry, staged.map(\.key))) }
        return staged.map { key, shard, epoch in
            let index = versions.index(forKey: key)!
            versions.values[index].entry = entry
            return Staged(
                shard: shard, epoch: epoch, key: key.key.bytes, value: versions.values[index].value)
        }
    }

    public mutating func didApply(through applied: LogIndex) {
        if !otherPages.isEmpty { otherPages = otherPages.filter { $0.value > applied } }
        let count = logged.prefix { $0.entry <= applied }.count
        guard count < logged.count || !staged.isEmpty else {
            logged = []
            return versions.removeAll(keepingCapacity: versions.count < 4_096)
        }
        for (entry, keys) in logged[..<count] {
            for key in keys {
                if let index = versions.index(forKey: key), versions.values[index].entry == entry {
                    versions.remove(at: index)
                }
            }
        }
        logged.removeFirst(count)
    }
}
