// Keys of a database's table that clients cannot use: pages of collections, and stored scripts.
//
// Layout: prefix 8 | hash slot 2 | owner 8 | suffix. Numbers are big-endian, so the pages of a collection are adjacent.

import KVBase

public enum ReservedKey {
    /// The prefix of all reserved keys. It is not valid UTF-8 and an unlikely integer, so user keys rarely have it.
    public static let prefix: Bytes = [0xFF, 0xFE, 0xC1, 0x52, 0x4B, 0x9D, 0xF5, 0x06]
    /// The value of the key's owner field for stored scripts. Pages have their collection's ID there, which is never 0.
    public static let scriptOwner: UInt64 = 0

    private static let prefixWord: UInt64 = 0xFFFE_C152_4B9D_F506
    private static let ownerEnd = 18

    public static func isReserved(_ key: UnsafeRawBufferPointer) -> Bool {
        key.count >= 8 && UInt64(bigEndian: key.loadUnaligned(as: UInt64.self)) == prefixWord
    }

    /// Returns the key of a collection's page. `slot` is the hash slot of the collection's key in a
    /// sharded database, and otherwise 0.
    public static func page(_ number: UInt32, of owner: UInt64, slot: UInt16) -> Bytes {
        var writer = ByteWriter(reserving: ownerEnd + 4)
        writer.writeRaw(prefix)
        writer.writeRaw(bytesOf: slot.bigEndian)
        writer.writeRaw(bytesOf: owner.bigEndian)
        writer.writeRaw(bytesOf: number.bigEndian)
        return writer.take()
    }

    /// Returns the key of a stored script. An empty `digest` gives the key of the index of all
    /// scripts.
    public static func script(_ digest: Bytes) -> Bytes {
        page(0, of: scriptOwner, slot: 0).prefix(ownerEnd) + digest
    }

    /// Decodes a key made by `page` into the page's number, its collection's ID and its hash slot. Returns nil for any
    /// other key.
    public static func parsePage(_ key: UnsafeRawBufferPointer) -> (
        number: UInt32, owner: UInt64, slot: UInt16
    )? {
        guard key.count == ownerEnd + 4, let slot = slot(of: key) else { return nil }
        let owner = UInt64(bigEndian: key.loadUnaligned(fromByteOffset: 10, as: UInt64.self))
        let number = UInt32(bigEndian: key.loadUnaligned(fromByteOffset: ownerEnd, as: UInt32.self))
        return owner == scriptOwner ? nil : (number, owner, slot)
    }

    public static var range: KeyRange {
        KeyRange(start: prefix, end: prefix.dropLast() + [prefix.last! + 1])
    }

    static func slot(of key: UnsafeRawBufferPointer) -> UInt16? {
        guard key.count >= ownerEnd, isReserved(key) else { return nil }
        return UInt16(bigEndian: key.loadUnaligned(fromByteOffset: 8, as: UInt16.self))
            % UInt16(HashSlot.count)
    }
}

extension DatabaseError {
    public static let reservedKey = DatabaseError(
        .invalidRequest,
        "keys that begin with the bytes ff fe c1 52 4b 9d f5 06 are reserved for internal use")
}
