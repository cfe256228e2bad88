// Argument checks and errors that several commands share.

import KVBase
import RESP
import ShardCore
import ValueCore

extension DatabaseError {
    public static let notAnInteger = DatabaseError(
        .invalidRequest, "value is not an integer or out of range")
    public static let sameObject = DatabaseError(
        .invalidRequest, "source and destination objects are the same")
    public static let syntax = DatabaseError(.invalidRequest, "syntax error")
    public static let noSuchKey = DatabaseError(.invalidRequest, "no such key")
    public static let invalidCursor = DatabaseError(
        .invalidRequest, "invalid cursor: start again from 0")
    public static let keyIsTable = DatabaseError(
        .wrongKind,
        DatabaseError.wrongKind.message + ": it is a table, which DEL drops with all its records")

    public static func wrongArity(_ name: String) -> DatabaseError {
        DatabaseError(.invalidRequest, "wrong number of arguments for '\(name)' command")
    }
}

extension ParsedCommand {
    public func database(_ position: Int) throws(DatabaseError) -> DatabaseID {
        guard let index = integer(position) else { throw .notAnInteger }
        guard let database = DatabaseID(Int(index)) else {
            throw DatabaseError(.invalidRequest, "DB index is out of range")
        }
        return database
    }

    public func canonicalInteger(_ position: Int) throws(DatabaseError) -> Int64 {
        guard let number = Int64(canonical: self[position]) else {
            throw .notAnInteger
        }
        return number
    }

    /// Throws if any argument exceeds `Limits.valueBytesMax`, the size limit that keys and values share.
    public func checkSizes() throws(DatabaseError) {
        for position in 1..<count where self[position].count > Limits.valueBytesMax {
            throw DatabaseError(
                .tooLarge,
                "argument too large: a key or value of \(self[position].count) bytes; each"
                    + " may have at most \(Limits.valueBytesMax) bytes")
        }
    }

    /// Checks the size of the key at `position` and, with `hasValue`, of the value that follows it.
    public func checkRecordSize(at position: Int, hasValue: Bool = false) throws(DatabaseError) {
        let (key, value) = (self[position].count, hasValue ? self[position + 1].count : 0)
        guard key > Limits.keyBytesMax || value > Limits.valueBytesMax else { return }
        throw DatabaseError(
            .tooLarge,
            "record too large: key of \(key) and value of \(value) bytes; each"
                + " may have at most \(Limits.valueBytesMax) bytes")
    }

    /// Returns the argument positions from `start` to the end. Throws if they hold too many items, or if any argument
    /// is too large. With `hasValues`, an item is a key and its value.
    func list(from start: Int, hasValues: Bool = false) throws(DatabaseError) -> Range<Int> {
        try Self.checkCount((count - start) / (hasValues ? 2 : 1))
        try checkSizes()
        return start..<count
    }

    /// Returns the positions of the arguments after the hash's name: fields or, with `hasValues`, fields and values.
    /// Throws if there are too many fields, or if a field or value is too large.
    func records(hasValues: Bool = false) throws(DatabaseError) -> Range<Int> {
        let (end, step) = (count, hasValues ? 2 : 1)
        try Self.checkCount((end - 2) / step)
        for position in stride(from: 2, to: end, by: step) {
            try checkRecordSize(at: position, hasValue: hasValues)
        }
        return 2..<end
    }

    private static func checkCount(_ count: Int) throws(DatabaseError) {
        guard count > Limits.commandFieldsMax else { return }
        throw DatabaseError(
            .tooLarge,
            "too many fields: \(count) given, but one command can have at most \(Limits.commandFieldsMax)"
        )
    }
}

extension GetRequest {
    /// Parses a command whose arguments are all keys.
    static func keys(_ command: ParsedCommand) throws(DatabaseError) -> GetRequest {
        GetRequest(positions: try command.list(from: 1))
    }

    /// Parses a subcommand that has one key.
    public static func subcommandKey(_ command: ParsedCommand) throws(DatabaseError) -> GetRequest {
        try command.checkSizes()
        return GetRequest(positions: 2..<3)
    }
}

extension UpdateRequest {
    /// Creates a request that applies `update` to the key or field in argument `position`. Throws if any argument is
    /// too large.
    init(_ update: ValueUpdate, at position: Int, of command: ParsedCommand) throws(DatabaseError) {
        try command.checkSizes()
        self.init(arguments: position..<position + 1, update: update)
    }
}

extension StoreOperation {
    /// Returns an operation that updates the key in argument 1 with the `ValueUpdate` that `parse` builds from the
    /// arguments. Inlined to avoid a closure context.
    @inline(__always)
    static func updateKey(
        _ kind: UpdateKind = .modify, _ parse: @escaping ArgumentParser<ValueUpdate>
    ) -> StoreOperation {
        .update(kind) { (command) throws(DatabaseError) in
            try UpdateRequest(parse(command), at: 1, of: command)
        }
    }
}
