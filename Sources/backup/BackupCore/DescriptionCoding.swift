// The encoding of the descriptions in backup objects. `DataBackup` adds the magic number and version.

import KVBase
import ReplicationCore
import ShardCore

private enum RangeEventCode: UInt8 {
    case created = 1
    case fenced = 2
    case activated = 3
    case dropped = 4
    case placed = 5
    case adopted = 6
    case flushed = 7
}

extension RangeEvent {
    public func encode(into writer: inout ByteWriter) {
        writer.write(index)
        writer.write(sequencer)
        writer.write(table)
        writer.write(range)
        switch kind {
        case .created(let partitioning):
            writer.write(RangeEventCode.created.rawValue)
            partitioning.encode(into: &writer)
        case .fenced(let group, let floor):
            writer.write(RangeEventCode.fenced.rawValue)
            writer.write(group)
            writer.write(floor)
        case .activated(let group, let floor):
            writer.write(RangeEventCode.activated.rawValue)
            writer.write(group)
            writer.write(floor)
        case .dropped: writer.write(RangeEventCode.dropped.rawValue)
        case .placed(let ownership):
            writer.write(RangeEventCode.placed.rawValue)
            ownership.encode(into: &writer)
        case .adopted: writer.write(RangeEventCode.adopted.rawValue)
        case .flushed: writer.write(RangeEventCode.flushed.rawValue)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        index = try reader.read()
        sequencer = try reader.readSequencer()
        table = try reader.read()
        range = try reader.readKeyRange()
        switch try reader.readEnum(RangeEventCode.self) {
        case .created: kind = .created(try Partitioning(from: &reader))
        case .fenced: kind = .fenced(to: try reader.read(), floor: try reader.readSequencer())
        case .activated:
            kind = .activated(from: try reader.read(), floor: try reader.readSequencer())
        case .dropped: kind = .dropped
        case .adopted: kind = .adopted
        case .flushed: kind = .flushed
        case .placed: kind = .placed(try Ownership(from: &reader))
        }
    }
}

extension GroupRun {
    public func encode(into writer: inout ByteWriter) {
        writer.write(group)
        before.encode(into: &writer)
        writer.write(list: terms)
        writer.write(through)
        writer.write(mark)
        writer.write(isSpan)
        writer.write(list: events)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        before = try LogPosition(from: &reader)
        terms = try reader.readList(elementBytesMin: 16)
        through = try reader.read()
        mark = try reader.readSequencer()
        isSpan = try reader.readBool()
        events = try reader.readList(elementBytesMin: 34)
        guard before.index < through else {
            throw DatabaseError(
                .malformed,
                "corrupt data backup: a backed-up log range of group \(group) has no entries")
        }
        guard terms.allSatisfy({ $0.index != .none }) else {
            throw DatabaseError(
                .malformed,
                "corrupt data backup: a backed-up term of group \(group) has an invalid first entry"
            )
        }
    }
}

extension ChangePart {
    public func encode(into writer: inout ByteWriter) {
        writer.write(name)
        writer.write(table)
        writer.write(range)
        writer.write(first)
        writer.write(last)
        writer.write(changes)
        writer.write(bytes)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        name = try reader.readString()
        table = try reader.read()
        range = try reader.readKeyRange()
        first = try reader.readSequencer()
        last = try reader.readSequencer()
        changes = try reader.readUInt64()
        bytes = try reader.readUInt64()
    }
}

extension ChangeSet {
    public func encode(into writer: inout ByteWriter) {
        writer.write(name)
        writer.write(level)
        writer.write(list: runs)
        writer.write(list: parts)
        writer.write(list: replaced) { writer, name in writer.write(name) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        name = try reader.readString()
        level = try reader.readUInt8()
        runs = try reader.readList(elementBytesMin: 53)
        parts = try reader.readList(elementBytesMin: 61)
        replaced = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readString()
        }
    }
}

extension PageHeader {
    public func encode(into writer: inout ByteWriter) {
        writer.write(table)
        partitioning.encode(into: &writer)
        writer.write(range)
        writer.write(group)
        position.encode(into: &writer)
        writer.write(floor)
        writer.write(records)
        writer.write(digest)
        ownership?.encode(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        table = try reader.read()
        partitioning = try Partitioning(from: &reader)
        range = try reader.readKeyRange()
        group = try reader.read()
        position = try LogPosition(from: &reader)
        floor = try reader.readSequencer()
        records = try reader.readUInt64()
        digest = try reader.readUInt64()
        ownership = table.isStream ? try Ownership(from: &reader) : nil
    }
}

extension Archive {
    /// Encodes the catalogue, without the list of unusable objects, which each reader determines
    /// for itself.
    public func encode(into writer: inout ByteWriter) {
        writer.write(list: pages) { writer, page in
            writer.write(page.name)
            writer.write(page.bytes)
            page.header.encode(into: &writer)
        }
        writer.write(list: sets)
        writer.write(list: tables) { writer, entry in
            entry.table.encode(into: &writer)
            writer.write(entry.since)
            writer.write(optional: entry.until)
        }
        writer.write(list: kept) { writer, kept in
            writer.write(kept.recoveryPoint)
            writer.write(kept.note)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        pages = try reader.readList(elementBytesMin: 75) { (reader) throws(DatabaseError) in
            StoredPage(
                name: try reader.readString(), bytes: try reader.readUInt64(),
                header: try PageHeader(from: &reader))
        }
        sets = try reader.readList(elementBytesMin: 17)
        tables = try reader.readList(elementBytesMin: 30) { (reader) throws(DatabaseError) in
            TableEntry(
                table: try Table(from: &reader), since: try reader.readSequencer(),
                until: try reader.readOptional(Sequencer.self))
        }
        kept = try reader.readList(elementBytesMin: 20) { (reader) throws(DatabaseError) in
            PinnedRecoveryPoint(
                recoveryPoint: try reader.readSequencer(), note: try reader.readString())
        }
    }
}
