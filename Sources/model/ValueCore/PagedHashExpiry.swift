// The expiry times of a paged hash, in a form that replicas can read and change without its pages.
//
// As for an inline hash, the record expires at the earlier of the hash's own expiry time and the latest of its fields'.
// If the record expires, its content ends with these two times, 8 bytes each, little-endian.

import KVBase

public struct PagedHashExpiry: Sendable {
    /// The hash's own expiry time, which EXPIRE sets.
    public var own: Timestamp
    /// The latest expiry time among the hash's fields. It is `.never` if any field does not expire.
    public var lastField: Timestamp

    public init(own: Timestamp, lastField: Timestamp) {
        self.own = own
        self.lastField = lastField
    }

    /// Reads the expiry times of `value`, which must be a `.pagedHash`.
    public init(_ value: StoredValue) throws(DatabaseError) {
        self.init(own: .never, lastField: .never)
        guard value.deadline != .never else { return }
        var reader = ByteReader(UnsafeRawBufferPointer(rebasing: value.content.suffix(16)))
        own = Timestamp(milliseconds: try reader.readUInt64())
        lastField = Timestamp(milliseconds: try reader.readUInt64())
        guard deadline == value.deadline else {
            throw DatabaseError(
                .malformed, "corrupt record: the expiry times of a hash with pages disagree")
        }
    }

    /// The number of bytes that the expiry times take at the end of the record's content; 0 if the record does not
    /// expire.
    public var byteCount: Int { deadline == .never ? 0 : 16 }

    private var deadline: Timestamp { min(own, lastField) }

    /// Returns the record of a paged hash: `root`, the content that refers to its pages, and then these expiry times.
    public func record(root: consuming Bytes) -> NewValue {
        guard deadline != .never else { return NewValue(kind: .pagedHash, content: root) }
        var times = ByteWriter(reserving: byteCount)
        times.write(own.milliseconds)
        times.write(lastField.milliseconds)
        return NewValue(kind: .pagedHash, deadline: deadline, content: root + times.take())
    }
}

extension StoredValue {
    /// Returns the key's own expiry time, which TTL reports. A hash can disappear earlier, when its last field expires.
    public func ownDeadline() throws(DatabaseError) -> Timestamp {
        switch kind {
        case .hash: try InlineHash(self).deadline
        case .pagedHash: try PagedHashExpiry(self).own
        default: deadline
        }
    }

    /// Returns the write that sets the key's own expiry time to `deadline`. Hash fields keep their expiry times, and an
    /// inline hash drops the fields that have expired at `time`.
    func renewed(until deadline: Timestamp, at time: Timestamp) throws(DatabaseError)
        -> ValueOutcome.Effect
    {
        switch kind {
        case .hash: return try InlineHash(self).renewed(until: deadline, at: time)
        case .pagedHash:
            var expiry = try PagedHashExpiry(self)
            let root = Bytes(content.dropLast(expiry.byteCount))
            expiry.own = deadline
            return .put(expiry.record(root: root))
        default: return .put(NewValue(kind: kind, deadline: deadline, content: Bytes(content)))
        }
    }
}
