// Counts the records of a group's shards, a slice at a time.

import KVBase
import NodeCore
import ShardCore
import StorageAPI
import ValueCore

/// A large group takes minutes. Between slices the surveyor does its other work, and each has a view of its own, so
/// that none holds space for long. Beside writes the figures are of no one moment: the group is counted again then.
struct ShardCount: Sendable {
    struct Tally: Sendable {
        var report: ShardReport
        /// The first of a record or a field.
        var deadline = Moment.never
    }

    let store: StoreID
    /// The next one last.
    private var waiting: [OwnedShard]
    private var begun: (tally: Tally, middle: MiddleKey, rest: KeyRange)?
    /// Without shards that could not be read to their end: no figure rather than a wrong one.
    private(set) var tallies: [Tally] = []

    init(_ shards: [OwnedShard], in store: StoreID) {
        self.store = store
        waiting = shards.reversed()
    }

    var isDone: Bool { waiting.isEmpty && begun == nil }

    mutating func countSlice(of view: any EngineReader, bytesMax: Int = 16 << 20) {
        var room = bytesMax
        while room > 0, var (tally, middle, rest) = begun.take() ?? beginNext() {
            var next: Bytes?
            do throws(DatabaseError) {
                try view.scan(rest) { key, value in
                    guard room > 0 else {
                        next = Bytes(key)
                        return false
                    }
                    let bytes = key.count + value.count
                    room -= bytes
                    tally.report.bytes += UInt64(bytes)
                    let record = StoredRecord(value)
                    if record?.isTombstone != true { tally.report.records += 1 }
                    if let first = try? record?.value.firstDeadline() {
                        tally.deadline = min(tally.deadline, first)
                    }
                    middle.add(
                        UnsafeRawBufferPointer(rebasing: key[StorageLayout.keyPrefixByteCount...]),
                        bytes: UInt64(bytes))
                    return true
                }
            } catch {
                continue
            }
            if let next {
                rest.start = next
                begun = (tally, middle, rest)
            } else {
                (tally.report.middle, tally.report.spread) = (middle.key, middle.spread)
                tallies.append(tally)
            }
        }
    }

    private mutating func beginNext() -> (tally: Tally, middle: MiddleKey, rest: KeyRange)? {
        guard let owned = waiting.popLast() else { return nil }
        let shard = owned.shard
        return (
            Tally(report: ShardReport(shard: shard.id, epoch: shard.epoch, bytes: 0, records: 0)),
            MiddleKey(owned.partitioning), StorageLayout.range(store, shard.table, shard.range)
        )
    }
}
