// Errors that several commands or executors share.

import KVBase
import LeaderCommands
import RedisCommands

extension DatabaseError {
    static let tableIsBeingDropped = DatabaseError(
        .overloaded, "a table with that name is still being dropped; try again")
    static let needsDatabaseZero = DatabaseError(
        .invalidRequest, "tables exist only in database 0: send SELECT 0 first")
    static let tableIsBeingCreated = DatabaseError(
        .unavailable, "a table with that name is still being created; try again")
    static let scannedHashIsTable = DatabaseError(
        .overloaded,
        "a scanned hash has turned out to be a table, which a transaction cannot scan; nothing was applied"
    )
    /// The retryable error for a hash that is stored in pages although this router's outdated map does not allow that.
    /// Another router has learned first that `_keys` was merged into one shard.
    static let mapLacksPages = DatabaseError(
        .unavailable,
        "the hash is stored in pages, and this router's map was out of date; try again")
    static let routerOverloaded = DatabaseError(
        .overloaded, "the router is overloaded: too many requests are in flight; retry later")
    static let outputBufferFull = DatabaseError(
        .overloaded, "output buffer limit reached: too many replies of this client are unread")
    static let valuesTooLarge = DatabaseError(
        .tooLarge,
        "reply too large: the values total more than \(ReplyLimits.bytesMax >> 20) MiB; request fewer keys"
    )
    static let recordsTooLarge = DatabaseError(
        .refused,
        "reply too large: more than \(ReplyLimits.recordsMax) records or"
            + " \(ReplyLimits.bytesMax >> 20) MiB: read page by page, with KV.LIST or HSCAN")
    static let invalidTableName = DatabaseError(
        .invalidRequest,
        "invalid table name: 1 to \(Limits.tableNameBytesMax) printable ASCII characters "
            + "without space, not starting with _")

    static func refusedInTransaction(_ spec: CommandSpec) -> DatabaseError {
        DatabaseError(
            .refused,
            "\(spec.name.uppercased()) is not allowed within a transaction: send it before"
                + " MULTI or after EXEC")
    }

    static let keyspaceMissing = DatabaseError(
        .unavailable,
        "string keys are not available yet: their internal table is not in the cluster map; nothing was applied"
    )

    static let dropInTransaction = DatabaseError(
        .refused,
        "a table cannot be dropped within a transaction: send DEL before MULTI or after EXEC")

    static let transactionTooLarge = DatabaseError(
        .tooLarge,
        "transaction too large: at most \(Limits.atomicOperationsMax) requests and"
            + " \(Limits.atomicBytesMax >> 20) MiB are allowed for watched keys, with tables, or while the"
            + " table _keys is split: \(sendLess)")

    static let tooManyQueuedCommands = DatabaseError(
        .tooLarge,
        "transaction too large: a transaction has at most \(ClientTransaction.commandsMax) commands and"
            + " \(TransferSize.bytesMax >> 20) MiB: \(sendLess)")

    private static let sendLess =
        "send less at once, or without MULTI (redis-py: pipeline(transaction=False))"

    static let cannotWatchTable = DatabaseError(
        .wrongKind,
        "WATCH supports only plain keys; for compare-and-set on a table record use"
            + " KV.PUT table key value IF sequencer")

    static let keepsChanging = DatabaseError(
        .unavailable,
        "the keys or tables of the command keep changing concurrently; nothing was applied")

    static func needsLeader(_ feature: String) -> DatabaseError {
        DatabaseError(
            .refused, "\(feature) is not supported on a quorum table (CONSISTENCY QUORUM)")
    }
}
