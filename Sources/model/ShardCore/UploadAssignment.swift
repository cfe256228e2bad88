// Upload assignments: the active controller names one node per group to upload its changes to the
// data backup.

import KVBase

/// Assigns a node's replica to upload the changes that its group applies.
public struct UploadAssignment: Hashable, Sendable, ByteCodable {
    public var group: GroupID
    /// The number of this assignment, which increases with each reassignment. The node repeats it in its upload reports,
    /// and the controller ignores reports with a lower number.
    public var number: UInt64
    /// The log index of the group's last entry that the controller knows to be uploaded, or `.none`. The node continues
    /// after it, or after a later upload that it knows of.
    public var stored: LogIndex
    /// The term of the entry `stored`, since a quorum recovery may put another entry at the same
    /// index.
    public var storedTerm: Term

    public init(group: GroupID, number: UInt64, stored: LogIndex, storedTerm: Term) {
        self.group = group
        self.number = number
        self.stored = stored
        self.storedTerm = storedTerm
    }

    static let encodedBytes = 28

    public func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(number)
        writer.write(stored)
        writer.write(storedTerm)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        number = try reader.readUInt64()
        stored = try reader.read()
        storedTerm = try reader.read()
    }
}
