// One node of a counted B+ tree, read and changed in its encoded form.
//
// Layout: level 1 | entries. Entry: key length | value length | key | value; the lengths are varints.
// Level 0 is a leaf. In a branch, each value is a child's page number (4) and element count (4), little-endian, and each
// key is a lower bound of that child's keys. The first key of a branch is empty.

import KVBase

/// A slice of bytes, which shares the memory of the page or argument that it came from.
public typealias ByteSlice = ArraySlice<UInt8>

final class Page {
    /// The byte offsets of one entry within its page.
    struct Slot {
        var start: Int
        var keyStart: Int
        var valueStart: Int
        var end: Int

        var range: Range<Int> { start..<end }
    }

    struct Child {
        var number: UInt32
        /// The number of elements below the child, which is never 0.
        var count: Int
    }

    /// The size in bytes above which a page is split, unless it has too few entries.
    static let bytesMax = 1_024
    static let firstOffset = 1

    /// The page's number in its collection; nil for a root, which is stored in the key's record.
    let number: UInt32?
    /// The encoded page, which is never empty.
    private(set) var bytes: Bytes
    /// Whether the page differs from its stored version.
    private(set) var isChanged = false
    /// The parent through which this page was last reached. `offsetInParent` is the offset of this page's entry in it.
    var parent: Page?
    var offsetInParent = 0

    init(number: UInt32?, stored bytes: Bytes) throws(DatabaseError) {
        guard !bytes.isEmpty else { throw .corruptCollection("a page is empty") }
        self.number = number
        self.bytes = bytes
    }

    init(number: UInt32?, level: UInt8, entries: ByteSlice = []) {
        self.number = number
        bytes = []
        bytes.reserveCapacity(entries.count + 64)
        bytes.append(level)
        bytes += entries
        // A new, empty root needs no write.
        isChanged = number != nil
    }

    var level: UInt8 { bytes[0] }
    var isLeaf: Bool { level == 0 }
    var size: Int { bytes.count }
    var entries: ByteSlice { bytes[Self.firstOffset...] }

    // MARK: Reading

    func key(_ slot: Slot) -> ByteSlice { bytes[slot.keyStart..<slot.valueStart] }
    func value(_ slot: Slot) -> ByteSlice { bytes[slot.valueStart..<slot.end] }

    func slot(at offset: Int) throws(DatabaseError) -> Slot {
        try Self.valid(bytes.withUnsafeBytes { Self.slot(at: offset, in: $0) })
    }

    func child(_ slot: Slot) throws(DatabaseError) -> Child {
        try Self.valid(bytes.withUnsafeBytes { Self.child(slot, in: $0) })
    }

    func slots() throws(DatabaseError) -> [Slot] {
        var slots: [Slot] = []
        var offset = Self.firstOffset
        while offset < size {
            slots.append(try slot(at: offset))
            offset = slots[slots.count - 1].end
        }
        return slots
    }

    /// Returns the byte offset of the entry that is `count` entries after the one at `offset`.
    func skip(_ count: Int, from offset: Int = firstOffset) throws(DatabaseError) -> Int {
        try Self.valid(
            bytes.withUnsafeBytes { bytes -> Int? in
                var offset = offset
                for _ in 0..<count {
                    guard let slot = Self.slot(at: offset, in: bytes) else { return nil }
                    offset = slot.end
                }
                return offset
            })
    }

    /// Finds the first entry of this leaf whose key is not below `key`, or else the end of the page. Returns its byte
    /// offset, its index, and whether its key equals `key`.
    func entry(notBelow key: ByteSlice) throws(DatabaseError) -> (
        offset: Int, index: Int, isMatch: Bool
    ) {
        try Self.valid(
            withBytes(and: key) { bytes, key -> (Int, Int, Bool)? in
                var (offset, index) = (Self.firstOffset, 0)
                while offset < bytes.count {
                    guard let slot = Self.slot(at: offset, in: bytes) else { return nil }
                    let order = Self.compare(slot, in: bytes, to: key)
                    if order >= 0 { return (offset, index, order == 0) }
                    (offset, index) = (slot.end, index + 1)
                }
                return (offset, index, false)
            })
    }

    /// Returns the slot of the child of this branch that covers `key`, and the number of elements in the preceding
    /// children.
    func child(covering key: ByteSlice) throws(DatabaseError) -> (slot: Slot, before: Int) {
        try Self.valid(
            withBytes(and: key) { bytes, key -> (Slot, Int)? in
                guard var slot = Self.slot(at: Self.firstOffset, in: bytes) else { return nil }
                var before = 0
                while slot.end < bytes.count {
                    guard let next = Self.slot(at: slot.end, in: bytes),
                        let child = Self.child(slot, in: bytes)
                    else { return nil }
                    if Self.compare(next, in: bytes, to: key) > 0 { break }
                    (slot, before) = (next, before + child.count)
                }
                return (slot, before)
            })
    }

    /// Returns the slot of the child of this branch that holds the element at `position`, or else of the last child,
    /// and the number of elements in the preceding children.
    func child(holding position: Int) throws(DatabaseError) -> (slot: Slot, before: Int) {
        try Self.valid(
            bytes.withUnsafeBytes { bytes -> (Slot, Int)? in
                var (offset, before) = (Self.firstOffset, 0)
                while let slot = Self.slot(at: offset, in: bytes),
                    let child = Self.child(slot, in: bytes)
                {
                    if position < before + child.count || slot.end == bytes.count {
                        return (slot, before)
                    }
                    (offset, before) = (slot.end, before + child.count)
                }
                return nil
            })
    }

    // MARK: Changing

    func replace(_ range: Range<Int>, with entries: ByteSlice) {
        bytes.replaceSubrange(range, with: entries)
        isChanged = true
    }

    func replace(_ range: Range<Int>, withKey key: ByteSlice, value: ByteSlice) {
        replace(range, with: Self.entry(key: key, value: value)[...])
    }

    func reset(level: UInt8, entries: ByteSlice) {
        bytes = [level] + entries
        isChanged = true
    }

    /// Adds `change` to the element count of the child whose entry is at the byte offset `offset`.
    func addToCount(at offset: Int, _ change: Int) throws(DatabaseError) {
        let slot = try slot(at: offset)
        let count = try Self.valid(UInt32(exactly: child(slot).count + change))
        bytes.withUnsafeMutableBytes {
            $0.storeBytes(of: count.littleEndian, toByteOffset: slot.end - 4, as: UInt32.self)
        }
        isChanged = true
    }

    /// Replaces the first key of a branch, and returns the old one.
    @discardableResult
    func exchangeFirstKey(for key: ByteSlice) throws(DatabaseError) -> ByteSlice {
        let first = try slot(at: Self.firstOffset)
        let old = Bytes(self.key(first))[...]
        if old != key { replace(first.range, withKey: key, value: value(first)) }
        return old
    }

    // MARK: Encoding

    static func entry(key: ByteSlice, child: Child) -> Bytes {
        var value = ByteWriter(reserving: 8)
        value.write(child.number)
        value.write(UInt32(clamping: child.count))
        return entry(key: key, value: value.bytes[...])
    }

    private static func entry(key: ByteSlice, value: ByteSlice) -> Bytes {
        var writer = ByteWriter(reserving: key.count + value.count + 6)
        writer.write(short: UInt64(key.count))
        writer.write(short: UInt64(value.count))
        writer.writeRaw(key)
        writer.writeRaw(value)
        return writer.take()
    }

    @inline(__always)
    private static func slot(at start: Int, in bytes: UnsafeRawBufferPointer) -> Slot? {
        var offset = start
        guard let keyCount = length(at: &offset, in: bytes),
            let valueCount = length(at: &offset, in: bytes),
            keyCount + valueCount <= bytes.count - offset
        else { return nil }
        return Slot(
            start: start, keyStart: offset, valueStart: offset + keyCount,
            end: offset + keyCount + valueCount)
    }

    @inline(__always)
    private static func length(at offset: inout Int, in bytes: UnsafeRawBufferPointer) -> Int? {
        var (length, shift) = (0, 0)
        while offset < bytes.count, shift < 28 {
            let byte = bytes[offset]
            offset += 1
            length |= Int(byte & 127) &<< shift
            if byte < 128 { return length }
            shift += 7
        }
        return nil
    }

    @inline(__always)
    private static func child(_ slot: Slot, in bytes: UnsafeRawBufferPointer) -> Child? {
        guard slot.end - slot.valueStart == 8 else { return nil }
        let word = UInt64(
            littleEndian: bytes.loadUnaligned(fromByteOffset: slot.valueStart, as: UInt64.self))
        let child = Child(number: UInt32(truncatingIfNeeded: word), count: Int(word >> 32))
        return child.number != PageID.keyPageNumber && child.count > 0 ? child : nil
    }

    @inline(__always)
    private static func compare(
        _ slot: Slot, in bytes: UnsafeRawBufferPointer, to key: UnsafeRawBufferPointer
    ) -> Int {
        // Most keys differ within their first 4 bytes, which saves the call to `compareBytes`.
        if slot.valueStart - slot.keyStart >= 4, key.count >= 4 {
            let own = bytes.loadUnaligned(fromByteOffset: slot.keyStart, as: UInt32.self).bigEndian
            let other = key.loadUnaligned(as: UInt32.self).bigEndian
            if own != other { return own < other ? -1 : 1 }
        }
        return compareBytes(
            UnsafeRawBufferPointer(rebasing: bytes[slot.keyStart..<slot.valueStart]), key)
    }

    private func withBytes<Value>(
        and key: ByteSlice, _ body: (UnsafeRawBufferPointer, UnsafeRawBufferPointer) -> Value
    ) -> Value {
        bytes.withUnsafeBytes { bytes in key.withUnsafeBytes { body(bytes, $0) } }
    }

    private static func valid<Value>(_ value: Value?) throws(DatabaseError) -> Value {
        guard let value else { throw .corruptCollection("a page has an invalid entry") }
        return value
    }
}
