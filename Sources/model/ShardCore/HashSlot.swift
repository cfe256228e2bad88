// Redis Cluster's hash slots, which partition sharded databases.

public enum HashSlot {
    public static let count = 16_384

    /// Returns the key's slot: the CRC-16/XMODEM of its hash tag, or else of the whole key, modulo 16,384. The tag is
    /// the nonempty text between the first `{` and the next `}`. A `ReservedKey` contains its slot instead.
    public static func of(_ key: UnsafeRawBufferPointer) -> UInt16 {
        if let slot = ReservedKey.slot(of: key) { return slot }
        var hashed = key[...]
        if let open = key.firstIndex(of: UInt8(ascii: "{")),
            let close = key[open...].firstIndex(of: UInt8(ascii: "}")), close > open + 1
        {
            hashed = key[(open + 1)..<close]
        }
        var crc: UInt16 = 0
        for byte in hashed {
            // Eight steps of the polynomial x^16 + x^12 + x^5 + 1 at once.
            var top = (crc >> 8) ^ UInt16(byte)
            top ^= top >> 4
            crc = (crc << 8) ^ (top << 12) ^ (top << 5) ^ top
        }
        return crc % UInt16(count)
    }
}
