// The upload progress that an uploading node sends to the group's other replicas.

import KVBase
import ReplicationCore

/// States that the data backup has all of a group's changes up to a log position.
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
