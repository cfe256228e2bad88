// Encodes inline hashes. InlineHash.swift describes the layout.

import KVBase

/// Builds an inline hash in field name order.
struct InlineHashWriter {
    private var writer: ByteWriter
    /// The latest run of adjacent unchanged fields. They are not written yet, so that they are copied at once.
    private var kept = UnsafeRawBufferPointer(start: nil, count: 0)
    /// The latest expiry time among the fields added so far. Nil until a field is added.
    private var last: Timestamp?

    init(reserving capacity: Int) { writer = ByteWriter(reserving: capacity) }

    mutating func keep(_ field: InlineHash.Field) {
        last = max(last ?? field.value.deadline, field.value.deadline)
        if let start = kept.baseAddress, start + kept.count == field.bytes.baseAddress {
            kept = UnsafeRawBufferPointer(start: start, count: kept.count + field.bytes.count)
        } else {
            writer.writeRaw(kept)
            kept = field.bytes
        }
    }

    mutating func put(_ name: UnsafeRawBufferPointer, _ value: NewValue) throws(DatabaseError) {
        last = max(last ?? value.deadline, value.deadline)
        writer.writeRaw(kept)
        kept = UnsafeRawBufferPointer(start: nil, count: 0)
        let hasDeadline = value.deadline != .never
        writer.write(short: UInt64(name.count))
        writer.write(
            short: UInt64(hasDeadline ? (value.content.count + 8) * 2 + 1 : value.content.count * 2)
        )
        writer.writeRaw(name)
        try value.withStored { (value) throws(DatabaseError) in value.write(into: &writer) }
    }

    /// Returns the effect that stores the built hash with `deadline` as its own expiry time, or `.removed` if it has no
    /// fields. Throws if the hash is too large.
    mutating func finish(_ deadline: Timestamp) throws(DatabaseError) -> ValueOutcome.Effect {
        writer.writeRaw(kept)
        guard let last else { return .removed }
        guard writer.count <= Limits.valueBytesMax else {
            throw DatabaseError(
                .tooLarge,
                "hash too large: it would have \(writer.count) bytes, at most \(Limits.valueBytesMax) are allowed"
                    + " without pages: if _keys is split, merge its shards, or use a table (KV.CREATE)"
            )
        }
        let end = min(deadline, last)
        if end != .never { writer.write(deadline.milliseconds) }
        return .put(NewValue(kind: .hash, deadline: end, content: writer.take()))
    }
}
