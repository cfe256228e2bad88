// The encoding of updates, from router to node and in a group's log.
//
// Value update: code 1 (the change, and the lifetime in the upper half), options 1, [milliseconds
// 8], arguments.
// Record update: code 1, [dropped table 4], arguments.

import KVBase

enum ChangeCode: UInt8 {
    case keep = 0
    case set = 1
    case remove = 2
    case add = 3
    case addDecimal = 4
    case append = 5
    case overwrite = 6
}

enum LifetimeCode: UInt8 {
    case dropped = 0
    case kept = 1
    case lasting = 2
    case until = 3
}

enum ActionCode: UInt8 {
    case value = 0
    case fields = 1
    case claim = 2
    case release = 3
    case replace = 4
    case expire = 5

    /// Set in the encoded code if the id of a dropped table follows.
    static let goneFlag: UInt8 = 128
}

extension ValueUpdate {
    /// The size of an update without data: its code and options.
    static let byteCountMin = 2

    public func encode(into writer: inout ByteWriter) {
        let (code, milliseconds) = lifetime.encoded
        writer.write(change.code.rawValue | code.rawValue << 4)
        writer.write(options.rawValue)
        if let milliseconds { writer.write(milliseconds) }
        switch change {
        case .keep, .remove: break
        case .set(let bytes), .append(let bytes): writer.write(bytes)
        case .add(let number): writer.write(UInt64(bitPattern: number))
        case .addDecimal(let number): writer.write(number.text)
        case .overwrite(let offset, let bytes):
            writer.write(offset)
            writer.write(bytes)
        }
    }

    /// Decodes an update, and checks all lengths against `Limits`.
    public init(from reader: inout ByteReader) throws(DatabaseError) {
        let codes = try reader.readUInt8()
        guard let code = ChangeCode(rawValue: codes & 15),
            let lifetimeCode = LifetimeCode(rawValue: codes >> 4)
        else { throw DatabaseError(.malformed, "protocol error: unknown update code \(codes)") }
        options = try reader.readOptions(.known)
        lifetime =
            switch lifetimeCode {
            case .dropped: .dropped
            case .kept: .kept
            case .lasting: .lasting(try reader.readUInt64())
            case .until: .until(Timestamp(milliseconds: try reader.readUInt64()))
            }
        switch code {
        case .keep: change = .keep
        case .set: change = .set(try reader.readSlice(atMost: Limits.valueBytesMax))
        case .remove: change = .remove
        case .add: change = .add(Int64(bitPattern: try reader.readUInt64()))
        case .addDecimal:
            guard let number = DecimalNumber(try reader.readSlice()), !number.isInfinite else {
                throw DatabaseError(.malformed, "the increment is not a number")
            }
            change = .addDecimal(number)
        case .append: change = .append(try reader.readSlice(atMost: Limits.valueBytesMax))
        case .overwrite:
            change = .overwrite(
                offset: try reader.readUInt32(), try reader.readSlice(atMost: Limits.valueBytesMax))
        }
    }
}

extension ValueUpdate.Change {
    fileprivate var code: ChangeCode {
        switch self {
        case .keep: .keep
        case .set: .set
        case .remove: .remove
        case .add: .add
        case .addDecimal: .addDecimal
        case .append: .append
        case .overwrite: .overwrite
        }
    }
}

extension Lifetime {
    fileprivate var encoded: (LifetimeCode, milliseconds: UInt64?) {
        switch self {
        case .dropped: (.dropped, nil)
        case .kept: (.kept, nil)
        case .lasting(let milliseconds): (.lasting, milliseconds)
        case .until(let time): (.until, time.milliseconds)
        }
    }
}

extension RecordUpdate {
    public func encode(into writer: inout ByteWriter) {
        func begin(_ code: ActionCode) {
            writer.write(code.rawValue | (droppedTable == .none ? 0 : ActionCode.goneFlag))
            if droppedTable != .none { writer.write(droppedTable) }
        }
        switch action {
        case .value(let update):
            begin(.value)
            update.encode(into: &writer)
        case .fields(let updates, let options):
            begin(.fields)
            writer.write(options.rawValue)
            writer.write(list: updates) { writer, field in
                writer.write(field.name)
                field.update.encode(into: &writer)
            }
        case .claim(let table, let shard):
            begin(.claim)
            writer.write(table)
            writer.write(shard)
        case .release(let table):
            begin(.release)
            writer.write(table)
        case .replace(let value, let options):
            begin(.replace)
            writer.write(options.rawValue)
            writer.write(value.flags)
            value.write(into: &writer)
        case .expire: begin(.expire)
        }
    }

    /// Decodes an update from all of `bytes`. Checks all lengths against `Limits`, and validates every field of a hash
    /// that `replace` stores.
    public init(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) {
        var reader = ByteReader(bytes)
        let codes = try reader.readUInt8()
        guard let code = ActionCode(rawValue: codes & ~ActionCode.goneFlag) else {
            throw DatabaseError(.malformed, "protocol error: unknown record update code \(codes)")
        }
        droppedTable = codes & ActionCode.goneFlag == 0 ? .none : try reader.readTable()
        switch code {
        case .value: action = .value(try ValueUpdate(from: &reader))
        case .fields:
            let options = try reader.readOptions(.ofPresence)
            let updates = try reader.readList(elementBytesMin: 4 + ValueUpdate.byteCountMin) {
                (reader) throws(DatabaseError) in
                FieldUpdate(
                    try reader.readSlice(atMost: Limits.keyBytesMax),
                    try ValueUpdate(from: &reader))
            }
            guard updates.count <= Limits.commandFieldsMax else {
                throw DatabaseError(
                    .tooLarge, "protocol error: invalid number of field updates: \(updates.count)")
            }
            action = .fields(updates, options)
        case .claim: action = .claim(try reader.readTable(), into: try reader.read())
        case .release: action = .release(try reader.readTable())
        case .replace:
            let options = try reader.readOptions(.ofPresence)
            let value = try StoredValue(
                flags: try reader.readUInt8(), try reader.readRaw(reader.remaining))
            try value.check()
            action = .replace(value, options)
        case .expire: action = .expire
        }
        try reader.expectEnd()
    }
}

extension StoredValue {
    /// Throws unless the value is valid and may be stored under another key, as RENAME and COPY do.
    fileprivate func check() throws(DatabaseError) {
        switch kind {
        case .string:
            guard content.count <= Limits.valueBytesMax else { throw .tooLong(content.count) }
        case .hash:
            let hash = try InlineHash(self)
            let written = try hash.renewed(until: hash.deadline, at: Timestamp(milliseconds: 0))
            guard written == .put(NewValue(self)) else {
                throw DatabaseError(
                    .malformed,
                    "corrupt record: the expiry time of a hash does not match that of its fields")
            }
        case .table:
            throw DatabaseError(.malformed, "a table cannot be renamed or copied to another key")
        case .list, .set, .sortedSet, .stream, .pagedHash, .page:
            guard kind.isCollection, pageOwner == 0,
                content.count <= Limits.valueBytesMax + StoredValue.overheadMax
            else {
                throw DatabaseError(.malformed, "a record that refers to pages cannot be copied")
            }
            _ = try ownDeadline()
        }
    }
}

extension ByteReader {
    fileprivate mutating func readOptions(
        _ known: UpdateOptions
    ) throws(DatabaseError) -> UpdateOptions {
        let options = UpdateOptions(rawValue: try readUInt8())
        guard known.contains(options) else {
            throw DatabaseError(
                .malformed, "protocol error: invalid update options \(options.rawValue)")
        }
        return options
    }

    fileprivate mutating func readSlice(
        atMost most: Int
    ) throws(DatabaseError) -> UnsafeRawBufferPointer {
        let bytes = try readSlice()
        guard bytes.count <= most else {
            throw DatabaseError(
                .tooLarge, "an update argument has \(bytes.count) bytes; the limit is \(most)")
        }
        return bytes
    }
}
