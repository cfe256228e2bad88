// Nodes' reports on the data backup: how far each group is uploaded, and what blocks uploads.

import KVBase

/// The data backup status in every heartbeat of a node that has a backup destination.
public struct BackupReport: Hashable, Sendable {
    /// One report for each group whose changes this node uploads.
    public var assignments: [UploadReport]
    /// The groups whose replica on this node no longer has all the changes that are still to be backed up. Another
    /// replica should upload them, if there is one.
    public var lacking: [GroupID]
    /// A message that says why the node cannot upload anything now. Empty if there is no problem.
    public var problem: String
    /// The bytes of captured changes that this node retains until it or another node has uploaded them.
    public var heldBytes: UInt64
    /// The bytes of the backup objects that wait on the node's disk to be uploaded.
    public var spooledBytes: UInt64

    public init(
        assignments: [UploadReport] = [], lacking: [GroupID] = [], problem: String = "",
        heldBytes: UInt64 = 0, spooledBytes: UInt64 = 0
    ) {
        self.assignments = assignments
        self.lacking = lacking
        self.problem = problem
        self.heldBytes = heldBytes
        self.spooledBytes = spooledBytes
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(list: assignments)
        writer.write(list: lacking)
        writer.write(problem)
        writer.write(heldBytes)
        writer.write(spooledBytes)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        assignments = try reader.readList(elementBytesMin: UploadReport.encodedBytes)
        lacking = try reader.readList(elementBytesMin: 4)
        problem = try reader.readString()
        heldBytes = try reader.readAmount()
        spooledBytes = try reader.readAmount()
    }
}

/// The upload progress of one group, from the node that is assigned to it.
public struct UploadReport: Hashable, Sendable, ByteCodable {
    public var group: GroupID
    /// The `UploadAssignment.number` under which this node uploads the group.
    public var number: UInt64
    /// The index and term of the last uploaded log entry, or zero if there is none yet.
    public var stored: LogIndex
    public var storedTerm: Term
    /// The watermark: the group's backup is complete up to this time. Zero while that is unknown.
    public var mark: Sequencer
    /// The age of the oldest change that was applied but is not uploaded yet.
    public var lag: Nanoseconds
    /// Changes up to this log index were lost before their upload, so the affected keys must be
    /// copied again. Zero if none were lost.
    public var gap: LogIndex
    /// The number of key ranges whose records must be copied to the backup again.
    public var pagesDue: UInt32

    public init(
        group: GroupID, number: UInt64, stored: LogIndex = .none, storedTerm: Term = .none,
        mark: Sequencer = .zero, lag: Nanoseconds = .zero, gap: LogIndex = .none,
        pagesDue: UInt32 = 0
    ) {
        self.group = group
        self.number = number
        self.stored = stored
        self.storedTerm = storedTerm
        self.mark = mark
        self.lag = lag
        self.gap = gap
        self.pagesDue = pagesDue
    }

    fileprivate static let encodedBytes = 64

    public func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(number)
        writer.write(stored)
        writer.write(storedTerm)
        writer.write(mark)
        writer.write(lag.count)
        writer.write(gap)
        writer.write(pagesDue)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        number = try reader.readUInt64()
        stored = try reader.read()
        storedTerm = try reader.read()
        mark = try reader.readSequencer()
        lag = Nanoseconds(try reader.readUInt64())
        gap = try reader.read()
        pagesDue = try reader.readUInt32()
    }
}
