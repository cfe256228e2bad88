// The limits on requests and on the messages that carry them. Exceeding one is a typed error.
// docs/reference/limits.md lists where each is enforced, and shows that they fit together.

public enum Limits {
    // MARK: Accepted

    /// Longest key and longest value, in bytes (the 1 MB of the source documents, as 2^20).
    public static let keyBytesMax = 1 << 20
    public static let valueBytesMax = 1 << 20
    /// Longest table name, in bytes; see `isValidTableName`.
    public static let tableNameBytesMax = 128
    /// Most fields in one client command (HSET pairs, HMGET fields, HDEL fields).
    public static let commandFieldsMax = 65_536
    /// Most bytes of one client command, all arguments together.
    public static let commandBytesMax = 64 << 20
    /// The most bytes and operations that can take effect atomically.
    public static let atomicBytesMax = 4 << 20
    public static let atomicOperationsMax = 4_096
    /// Most bytes of the commands that a leader evaluates at once, and of their replies.
    public static let programBytesMax = 8 << 20
    /// Most bytes of records and pages that one evaluated command, transaction or script changes, and reads.
    public static let programWriteBytesMax = 6 << 20
    public static let programReadBytesMax = 32 << 20
    /// An inline hash that exceeds this size is promoted to a table.
    public static let smallHashBytes = 32 << 10
    /// Records in one page of a sorted list unless the client asks otherwise, and the most it may.
    public static let listPageDefault = 500
    public static let listPageMax = 10_000
    /// Most tables and shards a table may be created with.
    public static let tablesMax = 10_000
    public static let initialShardsMax = 4_096
    /// Most bytes of a new table's split points.
    public static let splitBytesMax = 4 << 20
    /// The most shards of one group, and the most bytes of its shard table including keys. The
    /// table must fit one frame, with space left for records.
    public static let groupShardsMax = 16_384
    public static let groupStateBytesMax = 11 << 20
    /// Longest name of a node or controller, and longest zone or address of a node, in bytes.
    public static let daemonNameBytesMax = 128
    public static let nodeTextBytesMax = 1_024
    /// Most data directories of a node.
    public static let dataDirectoriesMax = 255

    // MARK: Carriers

    /// Largest frame between daemons: room for one record of the largest size many times over.
    public static let frameBytesMax = 16 << 20
    /// The approximate size of the pieces into which large messages are divided: node commands,
    /// shard reports, map updates and admin responses. No element exceeds 3 MiB, so a piece fits a
    /// frame.
    public static let pieceBytesMax = 4 << 20
    /// The most bytes of a response to an operator's tool, over all its pieces.
    public static let responseBytesMax = 128 << 20
    /// Most bytes of the request for a page: two keys, and all shards of a table.
    public static let listRequestBytesMax = 2 * keyBytesMax + (64 << 10)
    /// Most bytes in one page of a list between node and router, but for its last record.
    public static let listPageBytesMax = 1 << 20
    /// The most bytes of a shard command, which has at most two keys. A daemon of format version 1
    /// fails its disk if it meets a longer one than it supports.
    public static func shardCommandBytesMax(at formatVersion: FormatVersion) -> Int {
        formatVersion < .loggedUpdates ? valueBytesMax : 3 << 20
    }
    /// Most bytes of a transaction of the metadata: an append message with it must fit a frame.
    public static let transactionBytesMax = 15 << 20
    /// Most bytes of a metadata record in etcd, its key included. Etcd takes requests of 1.5 MiB
    /// (`--max-request-bytes`).
    public static let etcdRecordBytesMax = 1 << 20

    /// Printable ASCII without space, at most 128 bytes, not starting with `_` (kept for the system).
    public static func isValidTableName(_ name: UnsafeRawBufferPointer) -> Bool {
        guard let first = name.first, first != UInt8(ascii: "_"), name.count <= tableNameBytesMax
        else { return false }
        return name.allSatisfy { $0 > 0x20 && $0 < 0x7F }
    }
}
