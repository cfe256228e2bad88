// The command that a session runs again before it reads on.

import KVBase
import RESP

struct DeferredCommand {
    private static let attemptsMax = 3

    /// The command, encoded in RESP; empty if there is none.
    private(set) var command: Bytes = []
    /// When it began to wait for a table, which counts towards its latency.
    private(set) var waitingSince: Instant?
    /// Whether a table that the map lacks is known not to exist, for the command's next run.
    private(set) var isMapConfirmed = false
    /// Whether the command's first key was found to be a hash, which its next run may rely on.
    private(set) var isHashFound = false
    /// The command has found a paged hash, so its next run is a program.
    private(set) var needsEvaluation = false
    /// The table that the command last asked to have created, and how many times it did.
    private var table: Bytes = []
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
    mutating func learn(isHash: Bool) { isHashFound = isHash }
    mutating func requireEvaluation() { needsEvaluation = true }

    /// Counts a request to create the table. False after too many.
    mutating func attemptCreation(of name: Bytes) -> Bool {
        if name != table { (table, attempts) = (name, 0) }
        attempts += 1
        if attempts <= Self.attemptsMax { return true }
        resetAttempts()
        return false
    }

    mutating func resetAttempts() { attempts = 0 }

    // MARK: Running again

    /// Removes the command. If there is one, the caller must run it and call `endRun`.
    mutating func beginRun() -> Bytes? {
        defer { command = [] }
        if isEmpty { waitingSince = nil }
        return isEmpty ? nil : command
    }

    /// Resets what was learned about the map and the key, which holds for one run even if that deferred the command again.
    mutating func endRun() {
        (isMapConfirmed, isHashFound, needsEvaluation) = (false, false, false)
        if isEmpty { waitingSince = nil }
    }
}
