// A hash of any size: a member tree of the fields, and a tree of those with a TTL, whose keys are deadline 8 | field.
//
// Value in the member tree: flags 1 | [deadline 8] | [sequencer 16] | content. Deadlines are big-endian.
//
// A *versioned* hash can stand in for a table. Its fields have sequencers, and the second tree also has the key
// 0xFF | field for each, which sorts after all deadlines. Its attributes are the least sequencer of its fields.

import KVBase
import ValueCore

public struct HashField: Hashable, Sendable {
    public var name: ByteSlice
    public var value: ByteSlice
    public var deadline: Timestamp
    /// The sequencer of the field's last write; zero if the field has none of its own.
    public var sequencer = Sequencer.zero

    public init(name: ByteSlice, value: ByteSlice, deadline: Timestamp = .never) {
        self.name = name
        self.value = value
        self.deadline = deadline
    }

    public func withStored<Value>(_ body: (StoredValue) throws(DatabaseError) -> Value)
        throws(DatabaseError) -> Value
    {
        try value.withUnsafeBytes { content in
            Result { () throws(DatabaseError) in
                try body(StoredValue(deadline: deadline, content: content))
            }
        }.get()
    }
}

/// A hash stored in pages. Changes take effect with `save`, which also removes expired fields.
public struct PagedHash {
    /// The most bytes of expired fields, approximately, that one `save` removes, so that large expired fields cannot
    /// make the write fail.
    private static let purgedBytesMax = 64 << 10
    private static let purgedFieldsMin = 8
    private static let deadlineFlag: UInt8 = 1
    private static let sequencerFlag: UInt8 = 2
    static let namePrefix: ByteSlice = [0xFF]

    private let record: CollectionRecord
    private let now: Timestamp
    /// The lower bound of all fields' sequencers, constant until the key is replaced. Nil if fields have no sequencers.
    public private(set) var baseSequencer: Sequencer?
    /// The sequencer of the fields that this command writes.
    private var newSequencer: Sequencer?
    /// The number of field TTLs that this command has set. `save` may remove more expired fields than this, so that the
    /// removal keeps up.
    private var deadlinesSet = 0

    /// Opens the hash `value`, which is stored at `key`. Precondition: it is a `.pagedHash`.
    public init(_ value: NewValue, key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        record = try CollectionRecord(value, key: key, in: store)
        now = store.now
        var attributes = record.attributes
        baseSequencer = attributes.isEmpty ? nil : try attributes.takeSequencer()
        guard (0...record.primary.count).contains(deadlineCount) else {
            throw .corruptCollection("its two trees disagree")
        }
    }

    /// Creates a paged hash from the inline hash `inline`, with its TTL, or an empty one if `inline` is nil. Fails with
    /// nil if a field is too large for a page. With `isVersioned`, each field has a sequencer, like a table's records.
    public init?(
        converting inline: StoredValue?, key: Bytes, in store: any RecordStore,
        isVersioned: Bool = false
    ) throws(DatabaseError) {
        record = CollectionRecord(.pagedHash, key: key, in: store, replacing: inline != nil)
        now = store.now
        if isVersioned {
            // A new hash gets its base sequencer with its first write.
            setBaseSequencer(inline == nil ? .zero : try store.sequencer(of: key))
            // Routers read no paged hash in a database that is split, and only pages prevent a split.
            record.pages.retainKeyPage()
        }
        guard let inline else { return }
        let hash = try InlineHash(inline)
        record.deadline = hash.deadline
        var fields = hash.fields(at: now)
        while let field = try fields.next() {
            do {
                try checkSize(name: field.name.count, value: field.value.content.count)
            } catch {
                return nil
            }
            _ = try apply(
                ValueUpdate(.set(field.value.content)), to: ByteSlice(field.name),
                until: field.value.deadline, sequencer: nil)
        }
    }

    // MARK: Reading

    public var isVersioned: Bool { baseSequencer != nil }

    /// The expiry time of the hash's key, regardless of the expiry times of its fields.
    public var deadline: Timestamp { record.deadline }

    public func count() throws(DatabaseError) -> Int { try record.primary.count - expiredCount() }

    public func field(_ name: ByteSlice) throws(DatabaseError) -> HashField? {
        try storedField(name).flatMap { $0.deadline < now ? nil : $0 }
    }

    private func storedField(_ name: ByteSlice) throws(DatabaseError) -> HashField? {
        guard let value = try record.primary.value(of: MemberKey.of(name)) else { return nil }
        var field = try Self.decode(name, value)
        field.sequencer = max(field.sequencer, baseSequencer ?? .zero)
        return field
    }

    /// Returns the fields in the order of their names' hashes.
    public func fields() -> Elements<HashField> { tree.all() }

    /// Returns the fields in name order, starting at `start`. A versioned hash (one whose fields have sequencers) has
    /// an index by name, and includes expired fields so that the caller can bound its work. Any other hash reads and
    /// sorts all fields first.
    public func fields(from start: ByteSlice) throws(DatabaseError) -> Elements<HashField> {
        guard isVersioned else {
            var rest = try fields().all().filter { !$0.name.sorts(before: start) }
            rest.sort { $1.name.sorts(before: $0.name) }
            return Elements { () throws(DatabaseError) in rest.popLast() }
        }
        let first = try record.secondary.seek(Self.namePrefix + start).position
        return Elements(record.secondary.entries(first..<record.secondaryCount)) {
            (entry) throws(DatabaseError) in try storedField(entry.key.dropFirst())
        }
    }

    public func scan(from cursor: UInt64, count: Int) throws(DatabaseError) -> ScanPage<HashField> {
        try tree.scan(from: cursor, count: count)
    }

    /// Returns the unexpired fields in random order; endlessly with `repeats`. Precondition: `count()` is not 0.
    public func draws(repeats: Bool) -> Elements<HashField> { tree.draws(repeats: repeats) }

    // MARK: Changing

    public mutating func apply(_ update: FieldUpdate) throws(DatabaseError) -> ValueResponse {
        try apply(
            update.update, to: ByteSlice(update.name), until: nil,
            sequencer: isVersioned ? sequencerOfWrites() : nil)
    }

    /// Sets the field `name` to `value` and removes the field's TTL. Returns the field's new sequencer.
    public mutating func put(_ value: UnsafeRawBufferPointer, as name: ByteSlice)
        throws(DatabaseError) -> Sequencer
    {
        let sequencer = sequencerOfWrites()
        _ = try apply(ValueUpdate(.set(value)), to: name, until: nil, sequencer: sequencer)
        return sequencer
    }

    /// Copies `field`, which comes from another hash, into this hash with its value and TTL.
    mutating func put(_ field: HashField) throws(DatabaseError) {
        let sequencer = isVersioned ? sequencerOfWrites() : nil
        try field.withStored { (value) throws(DatabaseError) in
            _ = try apply(
                ValueUpdate(.set(value.content)), to: field.name, until: field.deadline,
                sequencer: sequencer)
        }
    }

    public func save() throws(DatabaseError) {
        guard record.isChanged else { return }
        try purge()
        record.lastFieldDeadline = try lastFieldDeadline()
        if record.lastFieldDeadline < now { record.discard() }
        try record.save()
    }

    /// Gives all fields of a versioned hash a new sequencer, by raising `baseSequencer`.
    mutating func renewSequencers() {
        if isVersioned { setBaseSequencer(sequencerOfWrites()) }
    }

    private mutating func setBaseSequencer(_ sequencer: Sequencer) {
        baseSequencer = sequencer
        var writer = ByteWriter()
        writer.write(sequencer)
        record.attributes = writer.take()[...]
    }

    private mutating func sequencerOfWrites() -> Sequencer {
        let sequencer = newSequencer ?? record.store.nextSequencer()
        newSequencer = sequencer
        if baseSequencer == .zero { setBaseSequencer(sequencer) }
        return sequencer
    }

    /// Applies an update to one field. `deadline` overrides the expiry time that the update sets.
    private mutating func apply(
        _ update: ValueUpdate, to name: ByteSlice, until deadline: Timestamp?, sequencer: Sequencer?
    )
        throws(DatabaseError) -> ValueResponse
    {
        let key = MemberKey.of(name)
        let cursor = try record.primary.seek(key)
        let old = cursor.isMatch ? try Self.decode(name, cursor.entry().value) : nil
        let outcome =
            if let old {
                try old.withStored { [now] (value) throws(DatabaseError) in
                    try update.apply(to: value, at: now, isField: true)
                }
            } else {
                try update.apply(to: nil, at: now, isField: true)
            }
        // A command can name one large field many times.
        try record.store.reserve(old?.value.count ?? 0)
        switch outcome.effect {
        case .unchanged: break
        case .removed:
            guard let old, outcome.response.existed else { break }
            try record.primary.remove(at: cursor.position)
            if isVersioned { try record.secondary.remove(existing: Self.namePrefix + name) }
            try moveDeadline(of: name, from: old.deadline, to: .never)
        case .put(let value):
            try checkSize(name: name.count, value: value.content.count)
            let deadline = deadline ?? value.deadline
            let encoded = Self.encode(value.content, deadline, sequencer)
            if cursor.isMatch {
                try record.primary.setValue(encoded, at: cursor)
            } else {
                try record.primary.insert(key: key, value: encoded, at: cursor)
                if isVersioned { try record.secondary.insert(key: Self.namePrefix + name) }
            }
            try moveDeadline(of: name, from: old?.deadline ?? .never, to: deadline)
        }
        return outcome.response
    }

    private func checkSize(name: Int, value: Int) throws(DatabaseError) {
        try CollectionLimits.check(field: name, value: value)
    }

    private mutating func moveDeadline(of name: ByteSlice, from old: Timestamp, to new: Timestamp)
        throws(DatabaseError)
    {
        guard old != new else { return }
        if old != .never {
            try record.secondary.remove(existing: ByteSlice(ordered: old.milliseconds, name))
        }
        if new != .never {
            try record.secondary.insert(key: ByteSlice(ordered: new.milliseconds, name))
            deadlinesSet += 1
        }
    }

    private func purge() throws(DatabaseError) {
        let limit = min(try expiredCount(), Self.purgedFieldsMin + 2 * deadlinesSet)
        guard limit > 0 else { return }
        var entries = record.secondary.entries(0..<limit)
        var (purged, byteCount) = ([ByteSlice](), 0)
        while byteCount < Self.purgedBytesMax, let entry = try entries.next() {
            let cursor = try record.primary.seek(MemberKey.of(entry.key.dropFirst(8)))
            guard cursor.isMatch else { throw .corruptCollection("its two trees disagree") }
            byteCount += try entry.key.count + cursor.entry().value.count
            try record.primary.remove(at: cursor.position)
            purged.append(entry.key.dropFirst(8))
        }
        try record.secondary.remove(0..<purged.count)
        for name in purged where isVersioned {
            try record.secondary.remove(existing: Self.namePrefix + name)
        }
    }

    /// The number of fields with a TTL.
    private var deadlineCount: Int {
        record.secondaryCount - (isVersioned ? record.primary.count : 0)
    }

    /// Returns when the last field expires. That is `.never`, without reading a page, unless every field has a TTL.
    private func lastFieldDeadline() throws(DatabaseError) -> Timestamp {
        guard deadlineCount > 0, deadlineCount == record.primary.count else { return .never }
        var entries = record.secondary.entries(deadlineCount - 1..<deadlineCount)
        guard var key = try entries.next()?.key else {
            throw .corruptCollection("its two trees disagree")
        }
        return Timestamp(milliseconds: try key.takeOrdered())
    }

    private func expiredCount() throws(DatabaseError) -> Int {
        guard deadlineCount > 0 else { return 0 }
        return try record.secondary.seek(ByteSlice(ordered: now.milliseconds)).position
    }

    // MARK: Encoding

    private var tree: MemberTree<HashField> {
        MemberTree(record) { [now] (name, value) throws(DatabaseError) in
            let field = try Self.decode(name, value)
            return field.deadline < now ? nil : field
        }
    }

    private static func encode(_ content: Bytes, _ deadline: Timestamp, _ sequencer: Sequencer?)
        -> ByteSlice
    {
        var writer = ByteWriter(reserving: content.count + 9 + Sequencer.byteCount)
        writer.write(
            (deadline == .never ? 0 : deadlineFlag) | (sequencer == nil ? 0 : sequencerFlag))
        if deadline != .never { writer.write(ordered: deadline.milliseconds) }
        if let sequencer { writer.write(sequencer) }
        writer.writeRaw(content)
        return writer.take()[...]
    }

    static func decode(_ name: ByteSlice, _ encoded: ByteSlice) throws(DatabaseError)
        -> HashField
    {
        var rest = encoded
        guard let flags = rest.popFirst(), flags <= deadlineFlag | sequencerFlag else {
            throw .corruptCollection("a field has invalid flags")
        }
        var field = HashField(name: name, value: [])
        if flags & deadlineFlag != 0 {
            field.deadline = Timestamp(milliseconds: try rest.takeOrdered())
        }
        if flags & sequencerFlag != 0 { field.sequencer = try rest.takeSequencer() }
        field.value = rest
        return field
    }
}
