// How the data backup names the data of quorum replicas. Each has its own log and order of changes,
// so each appears as its own group and table, called its *stream*.

import KVBase

/// The bit that marks a group or table id as that of a quorum replica's backup stream. The ids of
/// real groups, tables and replicas never reach it.
private let streamBit: UInt32 = 1 << 31

extension GroupID {
    public init(streamOf replica: ReplicaID) { self.init(streamBit | replica.rawValue) }
    /// Converts a stream's table id to its group id.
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

/// Builds the keys under which the data backup stores a quorum replica's data. They start with the table (4 bytes,
/// big-endian) and the virtual range (2 bytes); a record adds the byte 1 and the user's key. Those six bytes alone are
/// the key of the range's agreed floor, the version up to which its owners may purge tombstones.
public enum StreamKey {
    private static let markOffset = 6

    private static func prefix(_ table: TableID) -> Bytes {
        withUnsafeBytes(of: table.rawValue.bigEndian) { Bytes($0) }
    }

    /// Returns all stream keys of the virtual range whose routed keys are `range`.
    public static func range(_ table: TableID, _ range: KeyRange) -> KeyRange {
        KeyRange(
            start: prefix(table) + range.start,
            end: range.end.map { prefix(table) + $0 } ?? prefix(TableID(table.rawValue + 1)))
    }

    /// Returns the backup key that stores the agreed floor (the version up to which tombstones may be purged) of the
    /// virtual range with this routed key or bound. It is the lowest stream key of that range.
    public static func ofFloor(_ table: TableID, _ routedKey: Bytes) -> Bytes {
        ofFloor(prefix(table) + routedKey)
    }

    /// Returns the backup key of the agreed floor (the tombstone purge limit) of this stream key's virtual range.
    public static func ofFloor(_ key: Bytes) -> Bytes {
        // The first virtual range begins with the empty key.
        Bytes((key + [0, 0]).prefix(markOffset))
    }

    /// Converts an engine key, which is the table (4 bytes) and the routed key, to a stream key.
    public static func ofRecord(_ stored: UnsafeRawBufferPointer) -> Bytes {
        var key = Bytes()
        key.reserveCapacity(stored.count + 1)
        key.append(contentsOf: stored[..<markOffset])
        key.append(1)
        key.append(contentsOf: stored[markOffset...])
        return key
    }

    /// Converts a record's stream key, or a bound, back to an engine key.
    public static func stored(_ key: Bytes) -> Bytes {
        var stored = key
        if stored.count > markOffset { stored.remove(at: markOffset) }
        return stored
    }

    /// Converts a stream key to the record's routed key. Returns nil for the key of a floor.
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
