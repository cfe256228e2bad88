import CollectionCore
import KVBase
import ShardCore
import ValueCore

/// The records as a program has changed them so far, with rollback. Limits apply to each *unit*, which is what takes
/// effect atomically: a command, a script or a transaction.
final class Workspace: RecordStore {
    struct Savepoint {
        fileprivate let undoCount: Int
        fileprivate let usage: Usage
    }

    fileprivate struct Usage {
        /// The bytes of all records that the current command, script or transaction has changed, in their latest
        /// version.
        var changedBytes = 0
        /// The bytes that the current command, script or transaction has added, minus the bytes that it has removed.
        var growth = 0
    }

    private struct Entry {
        var value: NewValue?
        /// The number of the last command, script or transaction that changed the record; 0 if it was only read.
        var unit = 0
    }

    /// The memory for a version of a record in `entries` or `undo`, besides its key and content.
    private static let entryBytes = 192
    /// The memory for an element of `createdKeys`, besides the key. A key is added each time that it is created.
    private static let createdKeyBytes = 48
    /// The size of a record in the log, besides its key and content.
    private static let overheadBytes = 48

    private static let lacksSequencer = DatabaseError(
        .unavailable, "the last write of the key is not applied yet")
    static let otherShard = DatabaseError(
        .refused,
        "the keys are in different shards, because the table _keys was split: merge it with"
            + " kvctl shard merge, or use another database; nothing was applied")

    private(set) var now: Timestamp
    let allowsPages: Bool
    let budget: ProgramBudget
    /// The error that requires discarding the current command, script or transaction, even if a script catches it.
    var failure: DatabaseError? { ownFailure ?? budget.failure }
    private(set) var hasUnloggedExpiry = false
    /// Whether a paged hash was read that has not expired, and that the program did not create.
    private(set) var hasFoundPagedHash = false

    /// The number of page reads that found nothing while `host.isObstructed`, and the number of distinct pages among
    /// them.
    private(set) var pageMisses = (all: 0, distinct: 0)

    private let host: any ProgramHost
    private let loggedTime: Timestamp
    private let usesSlots: Bool
    private let droppedTable: TableID
    private let tableNames: Set<Bytes>
    private let sequencerPlaceholder: Sequencer?
    private let changedBytesMax: Int
    private var ownFailure: DatabaseError?
    /// The records that the program has read or written. It starts with room for one descent through a collection,
    /// because growing it rehashes every key.
    @exclusivity(unchecked) private var entries = [HashedBytes: Entry](minimumCapacity: 6)
    /// The undo log: the key of each write, with the entry that the write replaced.
    private var undo: [(key: HashedBytes, entry: Entry?)] = []
    private var unit = 0
    private var usage = Usage()
    /// The bytes changed by the program's earlier commands and scripts.
    private var earlierChangedBytes = 0
    private var hidesPagedValues = false

    init(
        _ host: any ProgramHost, droppedTable: TableID, tableNames: Set<Bytes>,
        sequencerPlaceholder: Sequencer? = nil
    ) {
        self.host = host
        self.droppedTable = droppedTable
        self.tableNames = tableNames
        self.sequencerPlaceholder = sequencerPlaceholder
        budget = host.budget
        changedBytesMax = host.writeBytesMax
        now = host.now
        loggedTime = host.loggedTime
        allowsPages = host.allowsPages
        usesSlots = host.partitioning.usesSlots
    }

    // MARK: Units

    var changedBytes: Int { earlierChangedBytes + usage.changedBytes }
    var hasGrown: Bool { usage.growth > 0 }

    /// The program's writes: each changed record once, with its latest value, in the order of first change.
    var changes: [ProgramEffect] {
        undo.compactMap { key, replaced in
            guard replaced?.unit ?? 0 == 0 else { return nil }
            let value = entries[key]!.value
            let bytes = ProgramCharges.bytes(for: value, replacing: replaced?.value)
            return ProgramEffect(key: key, value: value, chargedBytes: bytes)
        }
    }

    func hasChanged(_ key: Bytes) -> Bool { entries[HashedBytes(key)]?.unit ?? 0 > 0 }

    func beginUnit() -> Savepoint {
        unit += 1
        earlierChangedBytes += usage.changedBytes
        usage = Usage()
        ownFailure = nil
        budget.beginUnit()
        return savepoint
    }

    var savepoint: Savepoint { Savepoint(undoCount: undo.count, usage: usage) }

    /// Undoes the writes since the savepoint.
    func rollBack(to savepoint: Savepoint) {
        while undo.count > savepoint.undoCount, let (key, entry) = undo.popLast() {
            budget.recordBytes -= Self.memory(of: key, exchange(&entries[key], with: entry))
        }
        usage.changedBytes = savepoint.usage.changedBytes
        usage.growth = savepoint.usage.growth
    }

    /// Ends a command: releases its reserved memory, and drops the undo entries that only a rollback of this command
    /// needed. Otherwise a script that changes one page many times would keep each version.
    func endCommand(begunAt savepoint: Savepoint) {
        budget.endCommand()
        guard !hidesPagedValues else { return }
        var kept = savepoint.undoCount
        for index in kept..<undo.count {
            if undo[index].entry?.unit == unit {
                budget.recordBytes -= Self.memory(of: undo[index].key, undo[index].entry)
            } else {
                undo.swapAt(kept, index)
                kept += 1
            }
        }
        undo.removeLast(undo.count - kept)
    }

    /// Sets `failure`, unless it is already set, so that the current command, script or transaction is discarded.
    /// Returns `error`, to be thrown.
    @discardableResult
    func fail(_ error: DatabaseError) -> DatabaseError {
        ownFailure = failure ?? error
        return error
    }

    // MARK: RecordStore

    var formatVersion: FormatVersion { host.formatVersion }

    func value(of key: Bytes) throws(DatabaseError) -> NewValue? {
        guard let value = try valueOrClaim(of: key) else { return nil }
        guard value.kind == .table else { return value }
        let table = try value.withStored { (claim) throws(DatabaseError) in try claim.table() }
        if table == droppedTable { return nil }
        let error = DatabaseError.isTable(table ?? .none)
        throw tableNames.contains(key) ? error : fail(error)
    }

    func valueOrClaim(of key: Bytes) throws(DatabaseError) -> NewValue? {
        guard let value = try record(name(key)) else { return nil }
        if loggedTime < now, !hasUnloggedExpiry { hasUnloggedExpiry = try isExpiring(value, key) }
        guard now <= value.deadline else { return nil }
        if hidesPagedValues, try value.withStored({ $0.pageOwner }) != 0 { return nil }
        return value
    }

    func setValue(_ value: NewValue?, of key: Bytes) throws(DatabaseError) {
        // The read checks that the key is not a table's name, and tells the host that the program depends on the key.
        if try self.value(of: key) == nil, value != nil {
            createdKeys.append(key)
            budget.recordBytes += Self.createdKeyBytes + key.count
        }
        try write(value, to: HashedBytes(key))
    }

    func page(_ page: PageID, of key: Bytes) throws(DatabaseError) -> Bytes? {
        let entryCount = entries.count
        let content = try record(pageKey(page, of: key))?.content
        if content == nil, host.isObstructed {
            pageMisses = (pageMisses.all + 1, pageMisses.distinct + entries.count - entryCount)
        }
        return content
    }

    func setPage(_ page: PageID, of key: Bytes, to content: Bytes?) throws(DatabaseError) {
        try write(content.map { NewValue(kind: .page, content: $0) }, to: pageKey(page, of: key))
    }

    func reserve(_ byteCount: Int) throws(DatabaseError) { try budget.reserve(byteCount) }

    func checkWrite(of byteCount: Int) throws(DatabaseError) {
        guard byteCount > changedBytesMax else { return }
        throw fail(
            DatabaseError(
                .tooLarge,
                "too much work for one command, script or transaction: it changes more than"
                    + " \(changedBytesMax >> 20) MiB of records and pages; nothing was applied"))
    }

    func nextRandom() -> UInt64 { host.nextRandom() }

    func nextSequencer() -> Sequencer { host.nextSequencer() }

    func sequencer(of key: Bytes) throws(DatabaseError) -> Sequencer {
        let key = try name(key)
        guard entries[key]?.unit ?? 0 == 0 else { return nextSequencer() }
        do { return try host.sequencer(of: key) ?? nextSequencer() } catch { throw fail(error) }
    }

    func committedSequencer(of key: Bytes) throws(DatabaseError) -> Sequencer {
        let key = try name(key)
        let writer = entries[key]?.unit ?? 0
        if writer == unit { return sequencerPlaceholder ?? nextSequencer() }
        do {
            if writer == 0, let sequencer = try host.sequencer(of: key) { return sequencer }
        } catch {
            throw fail(error)
        }
        host.awaitEffects()
        throw fail(Self.lacksSequencer)
    }

    // MARK: Listing keys

    /// The keys that the program has created, which `ProgramHost.keys` may not list. A rollback does not remove any.
    private(set) var createdKeys: [Bytes] = []

    /// The value that the program has written: `.some(nil)` for a deletion, and nil if it has not written the key.
    func writtenValue(of key: Bytes) -> NewValue?? {
        guard !undo.isEmpty, let entry = entries[HashedBytes(key)], entry.unit != 0 else {
            return .none
        }
        return .some(entry.value)
    }

    /// Whether a listed key with this expiry time is still live. Sets `hasUnloggedExpiry` if it expired after
    /// `loggedTime`.
    func isLive(until deadline: Timestamp) -> Bool {
        if loggedTime <= deadline, deadline < now { hasUnloggedExpiry = true }
        return now <= deadline
    }

    // MARK: Missing pages

    /// Tells the host that the next evaluation may need the pages of this key.
    func expectPages(of key: Bytes) {
        guard let owner = try? valueOrClaim(of: key)?.withStored({ $0.pageOwner }), owner != 0,
            let first = try? pageKey(PageID(owner: owner, number: 1), of: key)
        else { return }
        host.expectPages(from: first)
    }

    /// Runs `body` as if no collection with pages existed, and discards its writes. Call it only while
    /// `host.isObstructed`, when the evaluation will be repeated anyway.
    func withoutPagedValues<Result>(_ body: () -> Result) -> Result {
        let start = savepoint
        hidesPagedValues = true
        defer {
            hidesPagedValues = false
            rollBack(to: start)
        }
        return body()
    }

    // MARK: Stored scripts

    func script(_ digest: Bytes) throws(DatabaseError) -> Bytes? {
        try record(held(ReservedKey.script(digest)))?.content
    }

    func setScript(_ digest: Bytes, to source: Bytes?) throws(DatabaseError) {
        try write(
            source.map { NewValue(kind: .page, content: $0) }, to: held(ReservedKey.script(digest)))
    }

    // MARK: Records

    /// Whether the value, or a field of it, may have expired between `loggedTime` and `now`.
    private func isExpiring(_ value: NewValue, _ key: Bytes) throws(DatabaseError) -> Bool {
        guard loggedTime <= value.deadline else { return false }
        guard value.kind == .pagedHash, now <= value.deadline else {
            return try value.withStored { (value) throws(DatabaseError) in
                try value.firstDeadline()
            } < now
        }
        let count = try PagedHash(value, key: key, in: self).count()
        now = loggedTime
        defer { now = host.now }
        return try PagedHash(value, key: key, in: self).count() != count
    }

    private func name(_ key: Bytes) throws(DatabaseError) -> HashedBytes {
        guard !key.withUnsafeBytes(ReservedKey.isReserved) else { throw .reservedKey }
        guard key.count <= Limits.keyBytesMax else {
            throw DatabaseError(
                .tooLarge,
                "key too large: \(key.count) bytes; at most \(Limits.keyBytesMax) are allowed")
        }
        return try held(key)
    }

    private func held(_ key: Bytes) throws(DatabaseError) -> HashedBytes {
        guard host.holds(key) else { throw fail(Self.otherShard) }
        return HashedBytes(key)
    }

    private func pageKey(_ page: PageID, of key: Bytes) throws(DatabaseError) -> HashedBytes {
        let slot = usesSlots ? key.withUnsafeBytes(HashSlot.of) : 0
        return try held(ReservedKey.page(page.number, of: page.owner, slot: slot))
    }

    private func record(_ key: HashedBytes) throws(DatabaseError) -> NewValue? {
        if let entry = entries[key] {
            // A page is searched in place, but a large value may be copied or parsed.
            let isLarge = entry.value?.content.count ?? 0 > Limits.smallHashBytes / 4
            try isLarge ? budget.check() : budget.reserve(0)
            return entry.value
        }
        // The lookup may wait for the disk.
        try budget.check()
        let value: NewValue?
        do { value = try host.value(of: key) } catch { throw fail(error) }
        entries[key] = Entry(value: value)
        if let value, value.kind == .pagedHash, now <= value.deadline { hasFoundPagedHash = true }
        budget.recordBytes += Self.memory(of: key, Entry(value: value))
        return value
    }

    private func write(_ value: NewValue?, to key: HashedBytes) throws(DatabaseError) {
        let size = value?.content.count ?? 0
        guard size <= StoredValue.contentBytesMax(isLargePage: value?.kind == .page) else {
            throw DatabaseError(
                .tooLarge, "value too large: at most \(Limits.valueBytesMax) bytes are allowed")
        }
        let replaced = entries.updateValue(Entry(value: value, unit: unit), forKey: key)
        undo.append((key, replaced))
        let before = replaced?.value?.content.count ?? 0
        usage.growth += size - before + (replaced?.value == nil && value != nil ? 1 : 0)
        usage.changedBytes +=
            replaced?.unit == unit ? size - before : Self.overheadBytes + key.bytes.count + size
        budget.recordBytes += Self.memory(of: key, Entry(value: value))
        try checkWrite(of: usage.changedBytes)
        try budget.reserve(0)
    }

    private static func memory(of key: HashedBytes, _ entry: Entry?) -> Int {
        entryBytes + key.bytes.count + (entry?.value?.content.count ?? 0)
    }
}

/// A record that a program has written, or deleted.
public struct ProgramEffect: Sendable {
    public let key: HashedBytes
    public let value: NewValue?
    /// The bytes that this change counts against quotas (`ProgramCharges`).
    var chargedBytes = 0
}
