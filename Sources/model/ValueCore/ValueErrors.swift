// The errors for commands that do not fit a value, in Redis's words, which clients match on.

import KVBase

extension DatabaseError {
    /// The error for a command on a value of the wrong type. Its reply gets the prefix WRONGTYPE.
    public static let wrongKind = DatabaseError(
        .wrongKind, "Operation against a key holding the wrong kind of value")

    /// The error for creating a table under a name that an existing hash has.
    public static let isHash = DatabaseError(
        .tableExists,
        "there is a hash of that name: choose another name, or RENAME or DEL the hash first")

    /// The error for treating a paged hash as an inline hash, as a `RecordUpdate` of fields does. Only Redis commands
    /// that the leader evaluates can read its pages.
    public static let isPagedHash = DatabaseError(
        .hasPages,
        "the hash has more than \(Limits.smallHashBytes >> 10) KiB and is stored in pages: it cannot"
            + " be used as an inline hash")

    /// The error for converting a hash to a table when a split or move has left the hash and the table's shard
    /// incomplete or in different groups. It has the code `tableNotFound`, after which routers of every release look
    /// the key up again.
    public static let conversionMetMove = DatabaseError(
        .tableNotFound, "cannot convert the hash to a table during a split or move; try again")

    /// The error for converting a hash to a table when that hash no longer exists.
    static let noHash = DatabaseError(.tableNotFound, "there is no hash of that name")

    /// The error for a key that names a table. It carries the table's id, which `table` reads back.
    public static func isTable(_ table: TableID) -> DatabaseError {
        DatabaseError(.isTable, FrozenText.isTablePrefix + "\(table)")
    }

    /// For an `isTable` error, the id of the table that the key names.
    public var table: TableID? {
        code == .isTable ? FrozenText.tableID(inIsTable: message).map { TableID($0) } : nil
    }

    /// The error for an increment of a value that is no integer. `isField` selects the message for
    /// fields of tables and hashes.
    static func notAnInteger(isField: Bool) -> DatabaseError {
        DatabaseError(
            .invalidRequest,
            isField ? "hash value is not an integer" : "value is not an integer or out of range")
    }

    static func notANumber(isField: Bool) -> DatabaseError {
        DatabaseError(
            .invalidRequest, isField ? "hash value is not a float" : "value is not a valid float")
    }

    static let integerOverflow = DatabaseError(
        .invalidRequest, "increment or decrement would overflow")
    static let infiniteSum = DatabaseError(
        .invalidRequest, "increment would produce NaN or Infinity")

    static func tooLong(_ count: Int) -> DatabaseError {
        DatabaseError(
            .tooLarge,
            "string exceeds maximum allowed size: \(count) bytes, at most \(Limits.valueBytesMax)")
    }
}
