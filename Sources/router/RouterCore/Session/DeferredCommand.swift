// A command that had to wait, and that its session runs again before it reads further commands.

import KVBase
import RESP
import ShardCore

struct DeferredCommand {
    private static let attemptsMax = 3

    /// The command, encoded in RESP; empty if there is none.
    private(set) var command: Bytes = []
    /// When the command began to wait for a table; nil if it has not waited. The wait counts towards its latency.
    private(set) var waitingSince: Instant?
    /// Whether the map was confirmed to be current for the command's next run, so that a table that the map lacks is
    /// known not to exist.
    private(set) var isMapConfirmed = false
    /// Whether the command has found that its key is a paged hash, so that its next run must be a program on the
    /// leader.
    private(set) var needsEvaluation = false
    /// The database that the command last asked to have created, and how many times it did.
    private var database = DatabaseID.zero
    private var attempts = 0

    var isEmpty: Bool { command.isEmpty }

    mutating func store(_ command: ParsedCommand) {
        self.command = []
        command.encode(into: &self.command)
    }

    mutating func discard() { (command, needsEvaluation) = ([], false) }

    // MARK: Waiting for a table

    mutating func beginWait(now: Instant) { waitingSince = waitingSince ?? now }
    mutating func confirmMap() { isMapConfirmed = true }
    mutating func requireEvaluation() { needsEvaluation = true }

    /// Counts the command's request to create `database`. Returns false, and resets the count, if it has already
    /// made `attemptsMax` consecutive requests for it.
    mutating func attemptCreation(of database: DatabaseID) -> Bool {
        if database != self.database { (self.database, attempts) = (database, 0) }
        attempts += 1
        if attempts <= Self.attemptsMax { return true }
        resetAttempts()
        return false
    }

    mutating func resetAttempts() { attempts = 0 }

    // MARK: Running again

    /// Removes and returns the encoded command; nil if there is none. The caller must run a returned command, and then
    /// call `endRun`.
    mutating func beginRun() -> Bytes? {
        defer { command = [] }
        if isEmpty { waitingSince = nil }
        return isEmpty ? nil : command
    }

    /// Clears what was learned about the map and the key, after the deferred command has run again. Those facts are
    /// valid for one run only, even if that run deferred the command once more.
    mutating func endRun() {
        (isMapConfirmed, needsEvaluation) = (false, false)
        if isEmpty { waitingSince = nil }
    }
}
