// A string as a sequence of bits. Bit 0 is the most significant one of the first byte.

import CollectionCore
import KVBase
import RESP
import ValueCore

struct BitString {
    /// The string's content, which is empty for a missing key.
    private(set) var bytes: Bytes
    private let key: Bytes
    private let stored: NewValue?
    private let store: any RecordStore

    init(_ key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        stored = try store.value(of: key)
        guard stored == nil || stored?.kind == .string else { throw .wrongKind }
        bytes = stored?.content ?? []
        self.key = key
        self.store = store
    }

    var exists: Bool { stored != nil }

    /// Returns the bits in the range `bits`, which has at most 64, as an unsigned number. Bits beyond the end of the
    /// string are 0.
    func number(at bits: Range<Int>) -> UInt64 {
        bits.reduce(0) { $0 << 1 | (self[$1] ? 1 : 0) }
    }

    func countOnes(in bits: Range<Int>) -> Int {
        guard !bits.isEmpty else { return 0 }
        return byteIndexes(bits).reduce(0) { $0 + (bytes[$1] & mask(bits, $1)).nonzeroBitCount }
    }

    func firstPosition(of bit: Bool, in bits: Range<Int>) -> Int? {
        guard !bits.isEmpty else { return nil }
        for index in byteIndexes(bits) {
            let matches = (bit ? bytes[index] : ~bytes[index]) & mask(bits, index)
            if matches != 0 { return 8 * index + matches.leadingZeroBitCount }
        }
        return nil
    }

    /// Appends zero bytes until the string has at least `bitCount` bits. Throws if it would exceed the size limit of a
    /// value.
    mutating func extend(to bitCount: Int) throws(DatabaseError) {
        let count = (bitCount + 7) / 8
        guard count <= Limits.valueBytesMax else {
            throw DatabaseError(
                .tooLarge,
                "string exceeds maximum allowed size: \(count) bytes, at most \(Limits.valueBytesMax)"
            )
        }
        bytes += repeatElement(0, count: max(0, count - bytes.count))
    }

    /// Writes the low bits of `number` into the range `bits`, the most significant first. Precondition: the string is
    /// long enough.
    mutating func set(_ number: UInt64, at bits: Range<Int>) {
        for position in bits {
            let bit: UInt8 = 0x80 >> (position % 8)
            if number >> (bits.upperBound - 1 - position) & 1 == 1 {
                bytes[position / 8] |= bit
            } else {
                bytes[position / 8] &= ~bit
            }
        }
    }

    /// Writes the string back with its TTL, unless it is unchanged.
    func save() throws(DatabaseError) {
        guard bytes != stored?.content ?? [] else { return }
        try store.setValue(NewValue(deadline: stored?.deadline ?? .never, content: bytes), of: key)
    }

    private subscript(position: Int) -> Bool {
        position / 8 < bytes.count && bytes[position / 8] & (0x80 >> (position % 8)) != 0
    }

    private func byteIndexes(_ bits: Range<Int>) -> ClosedRange<Int> {
        bits.lowerBound / 8...(bits.upperBound - 1) / 8
    }

    /// Returns a mask of the bits of byte `index` that lie in the range `bits`.
    private func mask(_ bits: Range<Int>, _ index: Int) -> UInt8 {
        (0xFF >> max(0, bits.lowerBound - 8 * index))
            & (0xFF << max(0, 8 * index + 8 - bits.upperBound))
    }
}

extension ParsedCommand {
    /// Parses a bit offset. With `fieldWidth`, `#n` is accepted and means n times that width.
    func bitOffset(_ position: Int, fieldWidth: Int? = nil) throws(DatabaseError) -> Int {
        let unit = self[position].first == UInt8(ascii: "#") ? fieldWidth : nil
        let digits = UnsafeRawBufferPointer(rebasing: self[position].dropFirst(unit == nil ? 0 : 1))
        guard let number = Int64(canonical: digits).flatMap(UInt32.init(exactly:)),
            let offset = UInt32(exactly: Int(number) * (unit ?? 1))
        else { throw .invalid("bit offset is not an integer or out of range") }
        return Int(offset)
    }
}
