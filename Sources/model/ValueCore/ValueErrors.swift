// The errors for commands that do not fit a value, in Redis's words, which clients match on.

import KVBase

extension DatabaseError {
    /// Redis writes WRONGTYPE in front of it.
    public static let wrongKind = DatabaseError(
        .wrongKind, "Operation against a key holding the wrong kind of value")

    /// A table was to be created under the name of a hash.
    public static let isHash = DatabaseError(.tableExists, "there is a hash of that name")

    /// Only a leader's evaluation reads the pages of a hash.
    public static let isPagedHash = DatabaseError(
        .hasPages,
        "the hash has more than \(Limits.smallHashBytes >> 10) KiB and is stored in pages: it cannot"
            + " be used through a router with hashes.convert")

    /// The hash and the shard of its new table are no longer whole in one group. It has the code of `noHash`, after
    /// which routers of every release look the key up again.
    public static let conversionMetMove = DatabaseError(
        .tableNotFound, "cannot convert the hash to a table during a split or move; try again")

    /// The hash that was to become a table does not exist.
    static let noHash = DatabaseError(.tableNotFound, "there is no hash of that name")

    /// An error that carries the table's id, which `table` reads back.
    public static func isTable(_ table: TableID) -> DatabaseError {
        DatabaseError(.isTable, LegacyText.isTablePrefix + "\(table)")
    }

    /// The table that occupies the name under which a value was to be stored.
    public var table: TableID? {
        code == .isTable ? LegacyText.tableID(inIsTable: message).map { TableID($0) } : nil
    }

    /// `isField` selects the message for fields of tables and hashes.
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
