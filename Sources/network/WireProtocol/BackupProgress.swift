import KVBase
import ReplicationCore

/// Tells a group's other replicas that the data backup has all of the group's changes up to the position `stored`.
public struct BackupProgress: Hashable, Sendable {
    public var group: GroupID
    public var stored: LogPosition

    public init(group: GroupID, stored: LogPosition) {
        self.group = group
        self.stored = stored
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(stored.index)
        writer.write(stored.term)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        stored = LogPosition(index: try reader.read(), term: try reader.read())
    }
}
