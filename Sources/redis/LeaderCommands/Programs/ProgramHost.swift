import KVBase
import RESP
import ShardCore
import ValueCore

/// What a program needs from the replica that evaluates it: the program's shards of one database, usually a single one.
/// Keys have no virtual range prefix.
public protocol ProgramHost: AnyObject {
    var now: Timestamp { get }
    /// The group time that the log will have reached before the client gets the result. At most `now`.
    var loggedTime: Timestamp { get }
    var partitioning: Partitioning { get }
    /// Whether collections may have pages: the shard must hold whole hash slots, so that a key's pages are in it too.
    var allowsPages: Bool { get }
    var formatVersion: FormatVersion { get }
    /// The most bytes of records and pages that one command, script or transaction may write.
    var writeBytesMax: Int { get }
    /// Whether the program's replies may exceed a frame.
    var allowsLargeReplies: Bool { get }
    var budget: ProgramBudget { get }
    /// The error for writes that add data while the disk is too full; otherwise nil.
    var lackOfSpace: DatabaseError? { get }
    /// Whether a record read so far may be outdated, or the budget has yielded. The current command is then discarded,
    /// and run again later.
    var isObstructed: Bool { get }
    /// Time since the evaluation of this program began.
    var elapsed: Nanoseconds { get }

    func holds(_ key: Bytes) -> Bool
    /// Whether a blocked client is known to wait for a write to `key`.
    func isAwaited(_ key: Bytes) -> Bool
    /// Reads a record, even if it has expired.
    func value(of key: HashedBytes) throws(DatabaseError) -> NewValue?
    /// Lists about the first `limit` keys of `range`, which must not be empty. The work is bounded, whatever the range
    /// holds. The program's result then depends on every key of the shard. Precondition: the shard is a whole database.
    func keys(in range: KeyRange, limit: Int) throws(DatabaseError) -> KeyPage
    /// Hints that the next evaluation of the program may read the collection page at `key` and the pages after it.
    func expectPages(from key: HashedBytes)
    /// Whether the key is still as WATCH found it.
    func isUnchanged(_ watched: Program.WatchedKey) throws(DatabaseError) -> Bool
    func nextRandom() -> UInt64
    /// Issues a new sequencer, which is lower than the sequencers that the program's writes will get when they are
    /// logged.
    func nextSequencer() -> Sequencer
    /// Returns the sequencer of the record at `key`; nil if the record's last write is not applied yet.
    func sequencer(of key: HashedBytes) throws(DatabaseError) -> Sequencer?
    /// Obstructs the evaluation, so that its current command runs again once the effects before it are applied.
    func awaitEffects()
}

public protocol ScriptEngine: AnyObject {
    /// Returns the SHA-1 digest, in 20 raw bytes.
    func sha1(_ bytes: UnsafeRawBufferPointer) -> Bytes
    /// Compiles a script without running it, and returns the error message, if any.
    func check(_ source: UnsafeRawBufferPointer, within budget: ProgramBudget) -> String?
    func declaresNoWrites(_ source: UnsafeRawBufferPointer) -> Bool
    /// Runs a script. `call` executes each of its commands, and returns the RESP reply, or nil to abort it.
    func run(
        _ source: UnsafeRawBufferPointer, keys: [UnsafeRawBufferPointer],
        arguments: [UnsafeRawBufferPointer], version: RESPVersion, seed: UInt64,
        within budget: ProgramBudget, call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
    ) -> ScriptOutcome
}

public enum ScriptOutcome {
    /// The script's reply in RESP. An error of the script is a reply too.
    case reply(Bytes)
    /// The script exceeded a limit, which the associated text describes.
    case exceeded(String)
    /// A command that the script called, or the `ProgramBudget`, has ended the script and recorded the reason.
    case aborted
}
