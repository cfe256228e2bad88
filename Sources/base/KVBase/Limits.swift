// The limits on requests and on the messages that carry them. Exceeding one is a typed error.
// docs/reference/limits.md lists where each is enforced, and shows that they fit together.

public enum Limits {
    // MARK: Accepted

    /// The longest key, in bytes; `valueBytesMax` is the longest value.
    public static let keyBytesMax = 1 << 20
    public static let valueBytesMax = 1 << 20
    /// Longest table name, in bytes; see `isValidTableName`.
    public static let tableNameBytesMax = 128
    /// Most fields in one client command (HSET pairs, HMGET fields, HDEL fields).
    public static let commandFieldsMax = 65_536
    /// Most bytes of one client command, all arguments together.
    public static let commandBytesMax = 64 << 20
    /// The most bytes of a transaction that is logged as a list of operations, rather than evaluated by the leader as a
    /// program. `atomicOperationsMax` is the most operations in such a transaction.
    public static let atomicBytesMax = 4 << 20
    public static let atomicOperationsMax = 4_096
    /// The most bytes of the Redis commands that a leader evaluates for one request (a program). The same limit applies
    /// to their replies.
    public static let programBytesMax = 8 << 20
    /// The most bytes of records and pages that one evaluated command, transaction or script may
    /// write if its effects must fit into one log entry.
    public static let programWriteBytesMax = 6 << 20
    /// The most bytes of a hash in database 0 that is stored inline, in a single record. A larger hash is stored in
    /// pages, unless `_keys` is split.
    public static let smallHashBytes = 32 << 10
    /// The default number of records in one page of a listing; `listPageMax` is the maximum.
    public static let listPageDefault = 500
    public static let listPageMax = 10_000
    /// The most tables in a cluster; `initialShardsMax` is the most shards that a table may be created with.
    public static let tablesMax = 10_000
    public static let initialShardsMax = 4_096
    /// The most bytes of all split keys that a table is created with.
    public static let splitBytesMax = 4 << 20
    /// The most shards of one group. `groupStateBytesMax` is the most bytes of the group's list of shards, including
    /// their boundary keys; that list must fit one frame, with space left for records.
    public static let groupShardsMax = 16_384
    public static let groupStateBytesMax = 11 << 20
    /// The longest name of a node or controller, in bytes; `nodeTextBytesMax` is the longest zone or address of a node.
    public static let daemonNameBytesMax = 128
    public static let nodeTextBytesMax = 1_024
    /// Most data directories of a node.
    public static let dataDirectoriesMax = 255

    // MARK: Carriers

    /// The size limit of a frame between daemons, which fits many records of the largest size.
    public static let frameBytesMax = 16 << 20
    /// The most bytes of a transaction in the log, where the replies and effects of its program have replaced that
    /// program. It is nearly a frame, because a transaction without a program can write 16 MiB. Below
    /// `FormatVersion.hashPrograms`, the limit is `atomicBytesMax`.
    public static let evaluatedTransactionBytesMax = frameBytesMax - (256 << 10)
    /// The approximate size in bytes of the pieces into which large messages are divided: node commands, shard reports,
    /// map updates and admin responses. No single element of these exceeds 3 MiB, so a piece always fits a frame.
    public static let pieceBytesMax = 4 << 20
    /// The most bytes of an admin response to an operator's tool, summed over all the frames that carry it.
    public static let responseBytesMax = 128 << 20
    /// The size limit of a list request, which holds two keys and the ids of all shards of a table.
    public static let listRequestBytesMax = 2 * keyBytesMax + (64 << 10)
    /// The size limit of one page of a listing between node and router. Its last record may exceed
    /// it.
    public static let listPageBytesMax = 1 << 20
    /// The most bytes of a logged shard command, such as a split, which has at most two keys.
    public static let shardCommandBytesMax = 3 << 20
    /// The size limit of a metadata transaction, such that the Raft message that carries it fits a
    /// frame.
    public static let transactionBytesMax = 15 << 20
    /// Most bytes of a metadata record in etcd, its key included. Etcd takes requests of 1.5 MiB
    /// (`--max-request-bytes`).
    public static let etcdRecordBytesMax = 1 << 20

    /// A table name is printable ASCII without spaces, at most 128 bytes long, and does not start
    /// with `_`, which is reserved for system tables.
    public static func isValidTableName(_ name: UnsafeRawBufferPointer) -> Bool {
        guard let first = name.first, first != UInt8(ascii: "_"), name.count <= tableNameBytesMax
        else { return false }
        return name.allSatisfy { $0 > 0x20 && $0 < 0x7F }
    }
}
