// A Redis command as the leader of a group evaluates it: synchronously, on a `RecordStore`.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

public struct LeaderCommand: Sendable {
    /// Evaluates a command whose argument count has already been checked against its arity. After a throw, the caller
    /// discards the command's writes and its partial reply.
    public typealias Body = @Sendable (ParsedCommand, Evaluation) throws(DatabaseError) -> Void
    /// How long the client may be blocked: nil if these arguments do not block, zero for no limit.
    public typealias Timeout = @Sendable (ParsedCommand) throws(DatabaseError) -> Nanoseconds?

    public let spec: CommandSpec
    /// Parses the blocking timeout from the arguments; nil for a command that never blocks.
    public let timeout: Timeout?
    public let run: Body

    public init(_ spec: CommandSpec, timeout: Timeout? = nil, run: @escaping Body) {
        self.spec = spec
        self.timeout = timeout
        self.run = run
    }
}

/// How a hash is stored once it is too large to be inline, that is, in the record of its key.
public enum LargeHashes: UInt8, Sendable {
    case paged
    /// The hash stays inline: routers read it as an `InlineHash`, and may convert it to a table.
    case inline
    /// In database 0: the hash becomes a `PagedHash` whose fields have sequencers, like the records of a table.
    case versioned
}

/// The context in which a leader evaluates a command: the store that it accesses, the reply that it writes, and what it
/// waits for if it blocks.
public final class Evaluation {
    public let store: any RecordStore
    public let largeHashes: LargeHashes
    /// Whether the command is outside a transaction or script, so that its router can run it again in several parts.
    public let isDivisible: Bool
    public var reply: RESPWriter
    /// Whether the replies go to a script instead of a client. If so, only the memory limit bounds their size.
    var repliesToScript = false
    /// The most bytes in a reply that goes to a client.
    var replyBytesMax = Limits.programBytesMax
    /// The bytes of `reply` that have been charged to the command's memory limit so far.
    var reservedReplyBytes = 0
    /// See `Program.isRetry`.
    public var isRetry = false
    /// The keys that a blocking command waits for, if it found nothing. `reply` then has the reply for a timeout.
    public var wait: Wait?
    /// Whether a command has converted a hash to pages, because it outgrew the inline form.
    public internal(set) var hasGrownHash = false
    /// The inline hash that the command has left large enough to become a table, if any.
    var largeHash: ProgramResult.LargeHash?
    /// See `Program.sequencerPlaceholder`.
    var sequencerPlaceholder: Sequencer?
    /// The records as they were before the transaction, for reading. Nil until a transaction reaches a conditional write.
    var transactionStart: (any RecordStore)?

    public init(
        store: any RecordStore, version: RESPVersion, largeHashes: LargeHashes = .paged,
        isDivisible: Bool = false
    ) {
        self.store = store
        self.largeHashes = largeHashes
        self.isDivisible = isDivisible
        reply = RESPWriter(version: version)
    }
}

/// What a blocked command waits for.
public struct Wait: Sendable {
    /// What a command does with what it finds, which decides the writes that wake it.
    public enum Role: Hashable, Sendable {
        /// Removes nothing, so each write wakes all readers.
        case reader
        /// Pops from a collection of this kind. A write that leaves such a collection wakes one pop.
        case pop(ValueKind)
        /// Reads for this consumer group. Each write wakes one consumer of each group.
        case groupConsumer(Bytes)
    }

    /// The keys for which a write may unblock the command.
    public var keys: [Bytes]
    public var role: Role
    /// The earliest expiry time of `keys`, if an expiry ends the wait; otherwise `.never`.
    public var expiry = Timestamp.never
    /// The arguments to retry with, if they differ: XREAD replaces `$` with the current ID, for example.
    public var retry: [Bytes]?

    public init(keys: [Bytes], role: Role, retry: [Bytes]? = nil) {
        self.keys = keys
        self.role = role
        self.retry = retry
    }
}
