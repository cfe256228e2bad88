// What a program needs from the replica that evaluates it.

import KVBase
import RESP
import ShardCore
import ValueCore

/// One shard of a database. Keys are those of the table, without a virtual range.
public protocol ProgramHost: AnyObject {
    var now: Timestamp { get }
    /// The time that the log will have reached before the client gets the result. At most `now`.
    var loggedTime: Timestamp { get }
    var partitioning: Partitioning { get }
    /// The shard has every key of each hash slot that it serves, and so all pages.
    var allowsPages: Bool { get }
    /// The cluster has format version 7.
    var allowsLargeFields: Bool { get }
    /// Set while writes must not add data.
    var lackOfSpace: DatabaseError? { get }
    /// What was read so far may be outdated. The current command is discarded, and run again later.
    var isObstructed: Bool { get }
    /// Time since the evaluation of this program began.
    var elapsed: Nanoseconds { get }

    func holds(_ key: Bytes) -> Bool
    /// Reads a record, even if it has expired.
    func value(of key: HashedBytes) throws(DatabaseError) -> NewValue?
    /// A hint that the next evaluation may read this page and those that follow it.
    func expectPages(from key: HashedBytes)
    /// Whether the key is still as WATCH found it.
    func isUnchanged(_ watched: Program.WatchedKey) throws(DatabaseError) -> Bool
    func nextRandom() -> UInt64
    /// Returns a sequencer below those of the program's effects.
    func nextSequencer() -> Sequencer
    /// Returns the sequencer of a record; nil unless its last write is applied.
    func sequencer(of key: HashedBytes) throws(DatabaseError) -> Sequencer?
}

public protocol ScriptEngine: AnyObject {
    /// Returns the SHA-1 digest, in 20 raw bytes.
    func sha1(_ bytes: UnsafeRawBufferPointer) -> Bytes
    /// The compile error, if any.
    func check(_ source: UnsafeRawBufferPointer) -> String?
    func declaresNoWrites(_ source: UnsafeRawBufferPointer) -> Bool
    /// `call` gets a command and returns its reply, both in RESP, or nil to abort the script.
    func run(
        _ source: UnsafeRawBufferPointer, keys: [UnsafeRawBufferPointer],
        arguments: [UnsafeRawBufferPointer], version: RESPVersion, seed: UInt64,
        call: (UnsafeRawBufferPointer, RESPVersion) -> Bytes?
    ) -> ScriptOutcome
}

public enum ScriptOutcome {
    /// The script's reply in RESP. An error of the script is a reply too.
    case reply(Bytes)
    /// The script exceeded the limit that the text names.
    case exceeded(String)
    case aborted
}
