// How a backup of the data names what replicas without a leader store. Each has a log of its own, and an order of its own in which
// a key changed: so each is a group and a table of its own there, its *stream*.

import KVBase

/// Groups, tables and replicas have no such high numbers themselves.
private let streamBit: UInt32 = 1 << 31

extension GroupID {
    public init(streamOf replica: ReplicaID) { self.init(streamBit | replica.rawValue) }
    /// The same of the table.
    public init(stream: TableID) { self.init(stream.rawValue) }

    public var isStream: Bool { rawValue & streamBit != 0 }
}

extension TableID {
    public init(streamOf replica: ReplicaID) { self.init(streamBit | replica.rawValue) }
    public init(stream: GroupID) { self.init(stream.rawValue) }

    public var isStream: Bool { rawValue & streamBit != 0 }
}

extension ReplicaID {
    public init(stream: TableID) { self.init(stream.rawValue & ~streamBit) }
}

/// Keys in a stream: table 4 (big-endian) | virtual range 2, and behind it nothing for the agreed floor of the range, or
/// 1 | user's key.
public enum StreamKey {
    private static let markOffset = 6

    private static func prefix(_ table: TableID) -> Bytes {
        withUnsafeBytes(of: table.rawValue.bigEndian) { Bytes($0) }
    }

    /// All of a virtual range, whose routed keys are `range`.
    public static func range(_ table: TableID, _ range: KeyRange) -> KeyRange {
        KeyRange(
            start: prefix(table) + range.start,
            end: range.end.map { prefix(table) + $0 } ?? prefix(TableID(table.rawValue + 1)))
    }

    /// Of the agreed floor of the virtual range that has a routed key or a bound of such keys: the lowest key in it.
    public static func ofFloor(_ table: TableID, _ routedKey: Bytes) -> Bytes {
        ofFloor(prefix(table) + routedKey)
    }

    /// The same for a key or a bound in a stream.
    public static func ofFloor(_ key: Bytes) -> Bytes {
        // The first virtual range begins with the lowest key that there is.
        Bytes((key + [0, 0]).prefix(markOffset))
    }

    /// Of a record. `stored`: table 4 (big-endian) | routed key, as engines have it.
    public static func ofRecord(_ stored: UnsafeRawBufferPointer) -> Bytes {
        var key = Bytes()
        key.reserveCapacity(stored.count + 1)
        key.append(contentsOf: stored[..<markOffset])
        key.append(1)
        key.append(contentsOf: stored[markOffset...])
        return key
    }

    /// The other way round, for a record's key or a bound of keys.
    public static func stored(_ key: Bytes) -> Bytes {
        var stored = key
        if stored.count > markOffset { stored.remove(at: markOffset) }
        return stored
    }

    /// Nil: it is the key of a floor.
    public static func routedKey(_ key: Bytes) -> Bytes? {
        key.count > markOffset ? Bytes(stored(key)[4...]) : nil
    }

    public static func virtualRange(of key: Bytes) -> UInt16 {
        ofFloor(key).suffix(2).reduce(UInt16(0)) { $0 << 8 | UInt16($1) }
    }

    public static func table(of key: Bytes) -> TableID {
        TableID(key.prefix(4).reduce(UInt32(0)) { $0 << 8 | UInt32($1) })
    }
}
