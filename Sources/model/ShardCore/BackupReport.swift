// What nodes tell controllers of the backup of the data: how far each group is stored, and what is in the way.

import KVBase

/// In every heartbeat of a node that has a place to store backups.
public struct BackupReport: Hashable, Sendable {
    /// Of the groups whose changes this node sends.
    public var duties: [DutyReport]
    /// Groups whose replica here lacks changes that are not stored: another one should get the duty, if there is one.
    public var lacking: [GroupID]
    /// Why nothing can be stored now; empty when nothing is in the way.
    public var problem: String
    /// Changes that wait here to be stored, by this node or another one.
    public var heldBytes: UInt64
    /// Objects that wait on disk.
    public var spooledBytes: UInt64

    public init(
        duties: [DutyReport] = [], lacking: [GroupID] = [], problem: String = "",
        heldBytes: UInt64 = 0, spooledBytes: UInt64 = 0
    ) {
        self.duties = duties
        self.lacking = lacking
        self.problem = problem
        self.heldBytes = heldBytes
        self.spooledBytes = spooledBytes
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(list: duties) { writer, duty in duty.encode(into: &writer) }
        writer.write(list: lacking) { writer, group in writer.write(group) }
        writer.write(problem)
        writer.write(heldBytes)
        writer.write(spooledBytes)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        duties = try reader.readList(elementBytesMin: DutyReport.encodedBytes) {
            (reader) throws(DatabaseError) in try DutyReport(from: &reader)
        }
        lacking = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.read()
        }
        problem = try reader.readString()
        heldBytes = try reader.readAmount()
        spooledBytes = try reader.readAmount()
    }
}

/// How far the changes of one group are stored, by the node that has the duty.
public struct DutyReport: Hashable, Sendable {
    public var group: GroupID
    /// Of the duty (`BackupDuty.number`).
    public var number: UInt64
    /// The last entry whose changes are stored, and its term; zero when nothing is yet.
    public var stored: LogIndex
    public var storedTerm: Term
    /// Complete up to this moment as far as the group goes; zero while that is not known.
    public var mark: Sequencer
    /// For how long the oldest change that is not stored has been applied.
    public var lag: Nanoseconds
    /// Changes up to here were lost before they were stored: only pages behind it repair that. Zero
    /// for none.
    public var gap: LogIndex
    /// Ranges that are to be copied again.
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

    fileprivate func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(number)
        writer.write(stored)
        writer.write(storedTerm)
        writer.write(mark)
        writer.write(lag.count)
        writer.write(gap)
        writer.write(pagesDue)
    }

    fileprivate init(from reader: inout ByteReader) throws(DatabaseError) {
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
