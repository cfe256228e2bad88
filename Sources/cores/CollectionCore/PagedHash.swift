// A hash of any size: a member tree of the fields, and a tree of those with a TTL, whose keys are deadline 8 | field.
//
// Value in the member tree: 0 | content, or 1 | deadline 8 | content. Deadlines are big-endian.

import KVBase
import ValueCore

public struct HashField: Hashable, Sendable {
    public var name: ByteSlice
    public var value: ByteSlice
    public var deadline: Timestamp

    public init(name: ByteSlice, value: ByteSlice, deadline: Timestamp = .never) {
        self.name = name
        self.value = value
        self.deadline = deadline
    }

    /// Lends the value as a stored one.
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

/// Changes take effect with `save`. Reads hide expired fields, and only `save` removes them.
public struct PagedHash {
    /// Of the expired fields that one write removes, so that their size cannot make it fail.
    private static let purgedBytesMax = 64 << 10
    private static let purgedFieldsMin = 8

    private let record: CollectionRecord
    private let now: Timestamp
    /// Each may expire later, so `save` removes more expired fields than this.
    private var deadlinesSet = 0

    /// Precondition: `value` is a `.pagedHash`.
    public init(_ value: NewValue, key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        record = try CollectionRecord(value, key: key, in: store)
        now = store.now
        guard record.secondaryCount <= record.primary.count else {
            throw .corruptCollection("its two trees disagree")
        }
    }

    /// Takes over the fields and the TTL of an inline hash, if there is one. Nil if a field is too large for a page.
    public init?(converting inline: StoredValue?, key: Bytes, in store: any RecordStore)
        throws(DatabaseError)
    {
        record = CollectionRecord(.pagedHash, key: key, in: store, replacing: inline != nil)
        now = store.now
        guard let inline else { return }
        let hash = try InlineHash(inline)
        record.deadline = hash.deadline
        var fields = hash.fields(at: now)
        while let field = try fields.next() {
            guard field.name.count <= CollectionLimits.memberBytesMax,
                field.name.count + field.value.content.count <= CollectionLimits.elementBytesMax
            else { return nil }
            _ = try apply(
                ValueUpdate(.set(field.value.content)), to: ByteSlice(field.name),
                until: field.value.deadline)
        }
    }

    // MARK: Reading

    public func count() throws(DatabaseError) -> Int { try record.primary.count - expiredCount() }

    /// Reads no page unless every field has a TTL.
    func isEmpty() throws(DatabaseError) -> Bool {
        guard record.secondaryCount == record.primary.count else { return false }
        return try count() == 0
    }

    public func field(_ name: ByteSlice) throws(DatabaseError) -> HashField? {
        guard let value = try record.primary.value(of: MemberKey.of(name)) else { return nil }
        let field = try Self.decode(name, value)
        return field.deadline < now ? nil : field
    }

    /// In the order of their hashes.
    public func fields() -> Elements<HashField> { tree.all() }

    public func scan(from cursor: UInt64, count: Int) throws(DatabaseError) -> ScanPage<HashField> {
        try tree.scan(from: cursor, count: count)
    }

    /// Precondition: `count` is not 0.
    public func draws(repeats: Bool) -> Elements<HashField> { tree.draws(repeats: repeats) }

    // MARK: Changing

    public mutating func apply(_ update: FieldUpdate) throws(DatabaseError) -> ValueAnswer {
        try apply(update.update, to: ByteSlice(update.name), until: nil)
    }

    public func save() throws(DatabaseError) {
        guard record.isChanged else { return }
        try purge()
        if record.primary.count > 0, try isEmpty() { record.discard() }
        try record.save()
    }

    /// `deadline`: overrides that of the update.
    private mutating func apply(
        _ update: ValueUpdate, to name: ByteSlice, until deadline: Timestamp?
    )
        throws(DatabaseError) -> ValueAnswer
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
        try record.store.charge(old?.value.count ?? 0)
        switch outcome.effect {
        case .unchanged: break
        case .removed:
            guard let old, outcome.answer.existed else { break }
            try record.primary.remove(at: cursor.position)
            try moveDeadline(of: name, from: old.deadline, to: .never)
        case .put(let value):
            try CollectionLimits.check(member: name.count)
            try CollectionLimits.check(element: name.count + value.content.count)
            let deadline = deadline ?? value.deadline
            let encoded = Self.encode(value.content, deadline)
            if cursor.isMatch {
                try record.primary.setValue(encoded, at: cursor)
            } else {
                try record.primary.insert(key: key, value: encoded, at: cursor)
            }
            try moveDeadline(of: name, from: old?.deadline ?? .never, to: deadline)
        }
        return outcome.answer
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
        var (purged, byteCount) = (0, 0)
        while byteCount < Self.purgedBytesMax, let entry = try entries.next() {
            let cursor = try record.primary.seek(MemberKey.of(entry.key.dropFirst(8)))
            guard cursor.isMatch else { throw .corruptCollection("its two trees disagree") }
            byteCount += try entry.key.count + cursor.entry().value.count
            try record.primary.remove(at: cursor.position)
            purged += 1
        }
        try record.secondary.remove(0..<purged)
    }

    private func expiredCount() throws(DatabaseError) -> Int {
        guard record.secondaryCount > 0 else { return 0 }
        return try record.secondary.seek(ByteSlice(ordered: now.milliseconds)).position
    }

    // MARK: Encoding

    private var tree: MemberTree<HashField> {
        MemberTree(record) { [now] (name, value) throws(DatabaseError) in
            let field = try Self.decode(name, value)
            return field.deadline < now ? nil : field
        }
    }

    private static func encode(_ content: Bytes, _ deadline: Timestamp) -> ByteSlice {
        var writer = ByteWriter(reserving: content.count + 9)
        writer.write(deadline != .never)
        if deadline != .never { writer.write(ordered: deadline.milliseconds) }
        writer.writeRaw(content)
        return writer.take()[...]
    }

    private static func decode(_ name: ByteSlice, _ encoded: ByteSlice) throws(DatabaseError)
        -> HashField
    {
        var rest = encoded
        guard let flag = rest.popFirst(), flag <= 1 else {
            throw .corruptCollection("a field has invalid flags")
        }
        let deadline = flag == 0 ? .never : Timestamp(milliseconds: try rest.takeOrdered())
        return HashField(name: name, value: rest, deadline: deadline)
    }
}
