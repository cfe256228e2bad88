// How the data backup names the data of quorum replicas. Each has its own log and order of changes,
// so each appears as its own group and table, called its *stream*.

import KVBase

/// The bit that marks a group or table id as naming a quorum replica's stream in the data backup. The ids of real
/// groups, tables and replicas are never large enough to have it set.
private let streamBit: UInt32 = 1 << 31

extension GroupID {
    public init(streamOf replica: ReplicaID) { self.init(streamBit | replica.rawValue) }
    /// Converts the table id under which the data backup stores a quorum replica's data to the matching group id.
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

/// Builds *stream keys*, under which the data backup stores a quorum replica's data. A record's key is the table id (4
/// bytes, big-endian), the virtual range (2 bytes), the byte 1 and the user's key. The first six bytes alone are the
/// key of the range's agreed floor, the version up to which its owners may purge tombstones.
public enum StreamKey {
    private static let markOffset = 6

    private static func prefix(_ table: TableID) -> Bytes {
        withUnsafeBytes(of: table.rawValue.bigEndian) { Bytes($0) }
    }

    /// Returns the range of backup keys for the table's virtual range whose routed keys are `range`.
    public static func range(_ table: TableID, _ range: KeyRange) -> KeyRange {
        KeyRange(
            start: prefix(table) + range.start,
            end: range.end.map { prefix(table) + $0 } ?? prefix(TableID(table.rawValue + 1)))
    }

    /// Returns the backup key of the agreed floor (the version up to which tombstones may be purged) of the virtual
    /// range that contains `routedKey`, which may also be a range bound. It is the lowest backup key of that range.
    public static func ofFloor(_ table: TableID, _ routedKey: Bytes) -> Bytes {
        ofFloor(prefix(table) + routedKey)
    }

    /// Returns the backup key of the agreed floor (the version up to which tombstones may be purged) of the virtual
    /// range that contains the backup key `key`.
    public static func ofFloor(_ key: Bytes) -> Bytes {
        // The first virtual range begins with the empty key.
        Bytes((key + [0, 0]).prefix(markOffset))
    }

    /// Converts a record's engine key, which is the table id (4 bytes) and the routed key, to its key in the data
    /// backup.
    public static func ofRecord(_ stored: UnsafeRawBufferPointer) -> Bytes {
        var key = Bytes()
        key.reserveCapacity(stored.count + 1)
        key.append(contentsOf: stored[..<markOffset])
        key.append(1)
        key.append(contentsOf: stored[markOffset...])
        return key
    }

    /// Converts a record's key in the data backup, or a bound of a range of such keys, back to an engine key.
    public static func stored(_ key: Bytes) -> Bytes {
        var stored = key
        if stored.count > markOffset { stored.remove(at: markOffset) }
        return stored
    }

    /// Converts a record's key in the data backup to its routed key. Returns nil if `key` names no record but a virtual
    /// range's tombstone purge floor.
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
