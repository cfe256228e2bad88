import KVBase
import ReplicationCore
import SecurityCore
import ShardCore

/// The requests that a leader has admitted but not yet applied, in order of arrival.
///
/// Writes collect in batches, each the payload of one log entry. A read of a key with a pending write joins the last
/// batch that writes the key, and is answered when applying reaches its place in that batch. So the requests for a key
/// take effect in order, and reads need no entries.
///
/// The caller must ensure that the replica leads when it admits a read. The read is then linearizable even if
/// leadership ends before it is served, because every write acknowledged earlier precedes it in the log.
public struct RequestQueue: Sendable {
    /// The most operation bytes in one log entry, except for a single larger operation.
    public static let entryBytes = 256 << 10
    /// The most operations in one entry, except for a single larger transaction. Each may read from the disk while it is
    /// applied.
    public static let entryOperationsMax = 256
    /// The limit for the bytes of writes that wait to be logged at the end of the turn. Users share it.
    public static let unloggedBytesMax = 64 << 20
    /// The approximate limit for the response bytes of the reads in one batch.
    public static let responseBytesMax = 4 << 20
    private static let recordBytesMax = Limits.valueBytesMax + 64
    private static let slotCount = 4_096

    /// Where a read is answered.
    public enum ReadOrder: Sendable {
        /// No write of the key is pending, so the read is served now.
        case now
        /// The read is queued in a batch.
        case taken
        /// The read must be retried, because its batch has too many response bytes.
        case full
    }

    /// A read of one key.
    public struct Read: Sendable {
        /// The number of operations in its batch that precede the read.
        public var index: Int
        public var waiter: Waiter
        public var operation: Bytes
    }

    /// The operations of one log entry, their waiters, and the reads that are ordered between them.
    public struct Batch: Sendable {
        /// The encoded operations, which `takePayload` removes when the batch is proposed.
        fileprivate var payload = ByteWriter()
        /// One waiter per operation, in order.
        public fileprivate(set) var waiters: [Waiter] = []
        /// The reads between the operations, in order.
        public fileprivate(set) var reads: [Read] = []
        /// Controllers that wait for the entry itself to be committed.
        public fileprivate(set) var marks: [Waiter] = []
        /// An upper bound for the response bytes of `reads`, and of updates that return the previous value.
        fileprivate var responseBytes = 0
        /// The estimated bytes of stored records that the batch's updates read and rewrite, which `payload` does not
        /// include.
        fileprivate var recordBytes = 0
        /// The number of operations, where a transaction counts once for each record that it names.
        fileprivate var recordCount = 0
        /// The position of the batch's entry, once it is logged.
        public fileprivate(set) var position = LogPosition()
        public fileprivate(set) var proposed = Instant.origin
        /// The size of the entry's payload, once it is proposed.
        fileprivate var entryBytes = 0
        /// The sequencer of its first operation, once that is known.
        fileprivate var base = Sequencer.zero
        /// The number of writes that the leader may acknowledge alone and has not acknowledged yet.
        fileprivate var aloneCount = 0
        /// Whether the batch has a command that may change shards.
        fileprivate var hasOwn = false
        /// Whether the batch's writes were admitted before an earlier command that may change shards was applied. They
        /// may then be rejected when they are applied.
        fileprivate var isAdmissionOutdated = false

        public var count: Int { waiters.count }

        /// The bytes that applying the batch reads and writes.
        fileprivate var workBytes: Int { payload.count + recordBytes }

        fileprivate mutating func append(
            _ operation: UnsafeRawBufferPointer, _ waiter: Waiter
        ) {
            begin()
            payload.writeRaw(operation)
            waiters.append(waiter)
            if waiter.slot < 0 { hasOwn = true }
        }

        fileprivate mutating func begin() {
            guard payload.count == 0 else { return }
            // The sequencer of the first and the count: known when the batch is proposed.
            payload.write(Sequencer.zero)
            payload.write(UInt32(0))
        }

        fileprivate mutating func takePayload(base: Sequencer, time: EntryTime?) -> Bytes {
            (self.base, entryBytes) = (base, payload.count)
            payload.patch(UInt32(truncatingIfNeeded: base.time), at: 0)
            payload.patch(UInt32(truncatingIfNeeded: base.time >> 32), at: 4)
            payload.patch(base.counter, at: 8)
            payload.patch(base.node.rawValue, at: 12)
            payload.patch(UInt32(count) | CommandBatch.flags(for: time), at: 16)
            if let time { payload.write(time.time.milliseconds) }
            return payload.take()
        }
    }

    /// A record that an update depends on.
    public struct Subject: Sendable {
        /// The hash of the storage key.
        public var keyHash: UInt64
        /// The size of the record as it is now.
        public var presentBytes: Int
        public var demand: WriteDemand

        public init(keyHash: UInt64, presentBytes: Int, demand: WriteDemand) {
            self.keyHash = keyHash
            self.presentBytes = presentBytes
            self.demand = demand
        }
    }

    /// Whether an update was queued, and if not, why.
    public enum UpdateResult: Sendable {
        case taken
        /// The update must be retried, because too many response bytes are pending.
        case full
        /// The update is refused, because too many bytes wait to be logged.
        case refused
    }

    /// The batches whose outcome a committed entry decides.
    public struct Settlement: Sendable {
        /// The batch that the entry holds.
        public var applied: Batch?
        /// The batches whose entries were replaced, so that they will never be applied.
        public var replaced: [Batch] = []
        /// The batches whose entries were skipped by installing a snapshot, so that their outcome is unknown.
        public var unknown: [Batch] = []
    }

    /// A bound on the size that pending writes may give a record.
    private struct Reach {
        /// The size of the largest write among those that rewrite the record.
        var written: UInt32 = 0
        /// The total number of bytes that the other writes may add.
        var growth: UInt32 = 0

        init(written: Int = 0, growth: Int = 0) {
            self.written = UInt32(min(written, recordBytesMax))
            self.growth = UInt32(min(growth, recordBytesMax))
        }

        mutating func add(_ other: Reach) {
            written = max(written, other.written)
            growth = min(growth + other.growth, UInt32(recordBytesMax))
        }

        /// The largest size that a record of `present` bytes may reach.
        func size(from present: Int) -> Int {
            min(max(present, Int(written)) + Int(growth), recordBytesMax)
        }
    }

    /// The pending writes to the keys of one slot (hash bucket).
    private struct Writes {
        /// The number of the last batch that writes to the slot.
        var last: UInt32
        var reach = Reach()
        /// The size bound for the writes from batch number `recentFrom` on. It replaces `reach` once the earlier writes
        /// are applied.
        var recent = Reach()
        var recentFrom: UInt32

        init(last: UInt32) { (self.last, recentFrom) = (last, last) }
    }

    /// The batches, oldest first. Those before `head` are done, and are removed from time to time.
    private var batches: [Batch] = []
    private var head = 0
    /// The index of the first batch that is not logged yet.
    private var firstUnlogged = 0
    /// The number of `batches[0]`; numbers rise by one from batch to batch, and wrap around.
    private var firstNumber: UInt32 = 0
    /// The pending writes per slot (bucket of key hashes). A read may wait needlessly for another key in its slot, but
    /// never misses a write of its own key. The array is allocated with the first write, since most replicas are
    /// followers.
    private var writes: [Writes] = []
    /// The number of the last batch that writes to any slot.
    private var lastWrite: UInt32?
    /// Bytes of the writes that are in no log yet.
    public var unloggedBytes: Int { unloggedShares.total }
    /// Bytes of all writes in the queue, whether they are logged or not.
    public var byteCount: Int { unloggedBytes + loggedBytes }
    private var loggedBytes = 0
    private var unloggedShares = FairShares<UserTag>()
    /// The sum of `aloneCount` over all batches.
    private var aloneCount = 0

    public init() {}

    public var isEmpty: Bool { head == batches.count }
    public var hasUnlogged: Bool { firstUnlogged < batches.count }
    public var hasLogged: Bool { head < firstUnlogged }
    public var loggedCount: Int { firstUnlogged - head }
    /// Whether any queued write asked for the leader's acknowledgement alone and has not received it.
    public var hasAlone: Bool { aloneCount > 0 }
    /// Whether a controller's command is queued or logged, and not yet applied.
    public var hasCommands: Bool {
        batches[head...].contains { $0.waiters.contains { $0.slot == Waiter.commandSlot } }
    }
    public var writeCount: Int { batches[head...].reduce(0) { $0 + $1.count } }
    public var readCount: Int { batches[head...].reduce(0) { $0 + $1.reads.count } }

    // MARK: Coming

    /// Queues a write, or returns false if too many bytes wait. `keyHash` is nil for commands, which no read waits for.
    /// `recordBytes` is the size of the records that it rewrites, and `recordCount` the number that it names.
    public mutating func write(
        _ operation: UnsafeRawBufferPointer, keyHash: UInt64?, _ waiter: Waiter,
        recordBytes: Int = 0, recordCount: Int = 1
    ) -> Bool {
        guard unloggedShares.admits(operation.count, for: waiter.user, limit: Self.unloggedBytesMax)
        else { return false }
        if !hasUnlogged
            || batches[batches.count - 1].recordCount + recordCount > Self.entryOperationsMax
            || batches[batches.count - 1].workBytes + operation.count + recordBytes
                > Self.entryBytes
        {
            batches.append(Batch())
        }
        batches[batches.count - 1].append(operation, waiter)
        batches[batches.count - 1].recordBytes += recordBytes
        batches[batches.count - 1].recordCount += recordCount
        if waiter.acks == .leader {
            batches[batches.count - 1].aloneCount += 1
            aloneCount += 1
        }
        unloggedShares.add(operation.count, to: waiter.user)
        if let keyHash { extendReach(Reach(written: operation.count), in: Self.slot(keyHash)) }
        return true
    }

    /// Queues a command that gets an entry to itself. Returns false if too many bytes wait.
    public mutating func writeAlone(_ command: UnsafeRawBufferPointer, _ waiter: Waiter) -> Bool {
        write(command, keyHash: nil, waiter, recordCount: Self.entryOperationsMax + 1)
    }

    /// Starts an entry for operations that must be committed together, and returns its index. `last` is the log's last
    /// index.
    public mutating func beginEntry(after last: LogIndex) -> LogIndex {
        batches.append(Batch())
        batches[batches.count - 1].begin()
        return LogIndex(last.rawValue + UInt64(unlogged.count))
    }

    /// Adds an operation to the entry that `beginEntry` started, ignoring the size limits. Reads of its key do not wait
    /// for it.
    public mutating func extendEntry(_ operation: UnsafeRawBufferPointer, _ waiter: Waiter) {
        batches[batches.count - 1].append(operation, waiter)
        batches[batches.count - 1].recordCount += 1
        unloggedShares.add(operation.count, to: waiter.user)
    }

    /// Ensures that an entry will be logged, an empty one if no writes are queued, so that any later write has a higher
    /// sequencer. `waiter`, if given, waits for that entry to be committed.
    public mutating func mark(_ waiter: Waiter? = nil) {
        if !hasUnlogged {
            batches.append(Batch())
            batches[batches.count - 1].begin()
        }
        if let waiter { batches[batches.count - 1].marks.append(waiter) }
    }

    /// Queues an update or a transaction. `subjects` are the records that it depends on.
    public mutating func update(
        _ operation: UnsafeRawBufferPointer, _ subjects: [Subject], _ waiter: Waiter,
        recordCount: Int = 1
    ) -> UpdateResult {
        var (recordBytes, responseBytes) = (0, 0)
        for subject in subjects {
            let size = size(of: subject)
            recordBytes += 2 * size
            if subject.demand.answersValue { responseBytes += size }
        }
        guard responseBytes == 0 || pendingResponseBytes < Self.responseBytesMax else {
            return .full
        }
        guard
            write(
                operation, keyHash: nil, waiter, recordBytes: recordBytes, recordCount: recordCount)
        else {
            return .refused
        }
        batches[batches.count - 1].responseBytes += responseBytes
        for subject in subjects {
            extendReach(
                Reach(written: subject.demand.written, growth: subject.demand.growth),
                in: Self.slot(subject.keyHash))
        }
        return .taken
    }

    /// The largest size that the record may have after the pending writes.
    private func size(of subject: Subject) -> Int {
        guard lastWriter(subject.keyHash) != nil else { return subject.presentBytes }
        return writes[Self.slot(subject.keyHash)].reach.size(from: subject.presentBytes)
    }

    private var pendingResponseBytes: Int { batches[head...].reduce(0) { $0 + $1.responseBytes } }

    /// Records that the newest batch writes to a key of `slot`, and adds `reach` to the slot's bound on record sizes.
    private mutating func extendReach(_ reach: Reach, in slot: Int) {
        if writes.isEmpty {
            writes = Array(repeating: Writes(last: firstNumber &- 1), count: Self.slotCount)
        }
        let number = firstNumber &+ UInt32(batches.count - 1)
        var known = writes[slot]
        if position(of: known.last) == nil {
            known = Writes(last: number)
        } else if position(of: known.recentFrom) == nil {
            (known.reach, known.recent, known.recentFrom) = (known.recent, Reach(), number)
        }
        (known.last, lastWrite) = (number, number)
        known.reach.add(reach)
        known.recent.add(reach)
        writes[slot] = known
    }

    /// Queues a read if a write of its key is pending. `presentBytes` is the record's current size.
    public mutating func read(
        _ operation: UnsafeRawBufferPointer, keyHash: UInt64, presentBytes: Int, _ waiter: Waiter
    ) -> ReadOrder {
        guard let writer = lastWriter(keyHash) else { return .now }
        guard batches[writer].responseBytes < Self.responseBytesMax else { return .full }
        batches[writer].responseBytes += writes[Self.slot(keyHash)].reach.size(from: presentBytes)
        batches[writer].reads.append(
            Read(index: batches[writer].count, waiter: waiter, operation: Bytes(operation)))
        return .taken
    }

    /// Queues a read of several keys behind the last pending write to any of them.
    public mutating func read(
        _ operation: UnsafeRawBufferPointer, of subjects: [Subject], _ waiter: Waiter
    ) -> ReadOrder {
        guard let writer = subjects.compactMap({ lastWriter($0.keyHash) }).max() else {
            return .now
        }
        guard batches[writer].responseBytes < Self.responseBytesMax else { return .full }
        let responseBytes = subjects.reduce(0) { $0 + size(of: $1) }
        batches[writer].responseBytes += responseBytes
        batches[writer].reads.append(
            Read(index: batches[writer].count, waiter: waiter, operation: Bytes(operation)))
        return .taken
    }

    /// Returns whether a batch that is not logged yet writes the key with this hash, or another key in its slot.
    public func willWrite(_ keyHash: UInt64) -> Bool {
        lastWriter(keyHash).map { $0 >= firstUnlogged } ?? false
    }

    /// Returns whether a write of the key with this hash, or of another key in its slot, is pending.
    public func isWritten(_ keyHash: UInt64) -> Bool { lastWriter(keyHash) != nil }

    /// Whether a write of any key may be pending. If not, `isWritten` is false for all keys.
    public var hasKeyWrites: Bool { lastWrite.flatMap(position) != nil }

    public func isWritten(_ key: StorageKey) -> Bool {
        !isEmpty && isWritten(stableHash(key.bytes))
    }

    private func lastWriter(_ keyHash: UInt64) -> Int? {
        guard !isEmpty, !writes.isEmpty else { return nil }
        return position(of: writes[Self.slot(keyHash)].last)
    }

    /// Returns the index in `batches` of the batch with this number, or nil if the batch is done. Numbers wrap around,
    /// so an old number may match a new batch and make a read wait needlessly.
    private func position(of number: UInt32) -> Int? {
        let index = Int(number &- firstNumber)
        return index >= head && index < batches.count ? index : nil
    }

    /// Returns the slot (hash bucket) of a key. Pending writes are tracked by slot, not by key.
    public static func slot(_ keyHash: UInt64) -> Int { Int(keyHash % UInt64(slotCount)) }

    // MARK: Logging

    /// The batches to be proposed.
    public var unlogged: ArraySlice<Batch> { batches[firstUnlogged...] }

    /// Removes and returns the log payload of the batch at `index` in `unlogged`, giving its first operation the
    /// sequencer `base`. Call it only once per batch.
    public mutating func takePayload(of index: Int, base: Sequencer, time: EntryTime? = nil)
        -> Bytes
    {
        precondition(index >= firstUnlogged)
        return batches[index].takePayload(base: base, time: time)
    }

    /// Records that all `unlogged` batches are in the log, in consecutive entries from `first` on.
    public mutating func didLog(from first: LogPosition, at now: Instant) {
        var index = first.index
        while firstUnlogged < batches.count {
            batches[firstUnlogged].position = LogPosition(index: index, term: first.term)
            batches[firstUnlogged].proposed = now
            loggedBytes += batches[firstUnlogged].entryBytes
            firstUnlogged += 1
            index = index.next()
        }
        unloggedShares.removeAll()
    }

    /// Marks as acknowledged, and returns, the writes that asked only for the leader's acknowledgement and are on the
    /// leader's disk, which holds the log up to `stored`. These writes wait until they are applied instead:
    /// - writes up to `committed`, which are about to be applied;
    /// - all writes while the oldest batch has been pending for over `lagMax`, since the leader may fail;
    /// - writes admitted during a shard command, which may take their key away;
    /// - writes after a queued read, because the read could see them if it were retried.
    ///
    /// Precondition: this replica leads in the term of `stored`, and no other can.
    public mutating func takeAlone(
        through stored: LogPosition, committed: LogIndex, lagMax: Nanoseconds, at now: Instant
    ) -> [(waiter: Waiter, sequencer: Sequencer)] {
        var responses: [(waiter: Waiter, sequencer: Sequencer)] = []
        guard hasAlone, hasLogged, now - batches[head].proposed <= lagMax else { return [] }
        for index in head..<firstUnlogged {
            let position = batches[index].position
            guard position.term == stored.term, position.index <= stored.index,
                !batches[index].hasOwn, !batches[index].isAdmissionOutdated
            else { break }
            let firstRead = batches[index].reads.first?.index
            if position.index > committed, batches[index].aloneCount > 0 {
                takeAlone(from: index, before: firstRead ?? batches[index].count, into: &responses)
            }
            if firstRead != nil { break }
        }
        return responses
    }

    private mutating func takeAlone(
        from index: Int, before end: Int,
        into responses: inout [(waiter: Waiter, sequencer: Sequencer)]
    ) {
        let base = batches[index].base
        for number in 0..<end {
            let waiter = batches[index].waiters[number]
            guard waiter.acks == .leader, !waiter.isAcknowledged else { continue }
            responses.append((waiter, base.advanced(by: UInt32(number))))
            batches[index].waiters[number].isAcknowledged = true
            batches[index].aloneCount -= 1
            aloneCount -= 1
        }
    }

    // MARK: Leaving

    /// Removes the requests that the committed entry at `position` settles. Call it for each entry, in log order.
    public mutating func settle(_ position: LogPosition) -> Settlement {
        var settlement = Settlement()
        while hasLogged {
            let own = batches[head].position
            if own == position {
                settlement.applied = removeFirst()
            } else if own.index < position.index {
                settlement.unknown.append(removeFirst())
            } else if own.index == position.index || own.term < position.term {
                // Behind a committed entry none of a lower term is ever committed, and what a leader
                // logged behind a replaced entry is replaced with it.
                while hasLogged, batches[head].position.term == own.term {
                    settlement.replaced.append(removeFirst())
                }
            } else {
                break
            }
        }
        return settlement
    }

    /// Removes and returns the batches that are logged but not settled.
    public mutating func removeLogged() -> [Batch] {
        var removed: [Batch] = []
        while hasLogged { removed.append(removeFirst()) }
        return removed
    }

    /// Removes and returns the batches that are not logged yet.
    public mutating func removeUnlogged() -> [Batch] {
        let removed = Array(unlogged)
        for batch in removed { aloneCount -= batch.aloneCount }
        batches.removeSubrange(firstUnlogged...)
        unloggedShares.removeAll()
        if hasLogged, !removed.isEmpty { reindexWrites(removed: UInt32(removed.count)) }
        return removed
    }

    /// Points the slots whose last writer was among the `removed` batches at the newest remaining batch. A slot records
    /// only its last writer, so any remaining batch may write to it, and reads must wait for all of them.
    private mutating func reindexWrites(removed: UInt32) {
        let firstRemoved = firstNumber &+ UInt32(batches.count)
        if lastWrite != nil { lastWrite = firstRemoved &- 1 }
        for slot in writes.indices where writes[slot].last &- firstRemoved < removed {
            var restored = Writes(last: firstRemoved &- 1)
            (restored.reach, restored.recent) = (writes[slot].reach, writes[slot].reach)
            writes[slot] = restored
        }
    }

    private mutating func removeFirst() -> Batch {
        let batch = batches[head]
        aloneCount -= batch.aloneCount
        loggedBytes -= batch.entryBytes
        batches[head] = Batch()
        head += 1
        if batch.hasOwn {
            // Batches before an outdated one are outdated already.
            for index in (head..<batches.count).reversed() {
                if batches[index].isAdmissionOutdated { break }
                batches[index].isAdmissionOutdated = true
            }
        }
        if isEmpty || head > 1_024 {
            batches.removeFirst(head)
            firstNumber &+= UInt32(head)
            firstUnlogged -= head
            head = 0
        }
        return batch
    }
}
