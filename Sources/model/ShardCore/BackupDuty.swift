// Who sends the changes of a group to the backup of the data: one node for each group, named by the
// active controller.

import KVBase

/// The node's replica of this group sends what the group applies.
public struct BackupDuty: Hashable, Sendable {
    public var group: GroupID
    /// Rises whenever somebody else gets the duty: of two that a replica hears of, the higher one counts.
    public var number: UInt64
    /// Stored up to this entry, as far as the controller has heard; `.none` for nothing. What is known to be stored
    /// beyond that counts as well.
    public var stored: LogIndex
    /// Of that entry: a group that was re-formed may have another one at the same index.
    public var storedTerm: Term

    public init(group: GroupID, number: UInt64, stored: LogIndex, storedTerm: Term) {
        self.group = group
        self.number = number
        self.stored = stored
        self.storedTerm = storedTerm
    }

    static let encodedBytes = 28

    func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(number)
        writer.write(stored)
        writer.write(storedTerm)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        number = try reader.readUInt64()
        stored = try reader.read()
        storedTerm = try reader.read()
    }
}
