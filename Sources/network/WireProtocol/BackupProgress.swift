// What a node that stores changes tells those with the other replicas.

import KVBase
import ReplicationCore

/// All changes of the group that entries up to there made are in the backup of the data.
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
