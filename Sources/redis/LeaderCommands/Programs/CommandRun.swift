// How one command of a program went, for statistics.

import KVBase

public struct CommandRun: Sendable {
    public enum Outcome: Sendable {
        case succeeded
        /// Its reply is an error.
        case failed
        /// It exceeded a limit, and was rolled back.
        case aborted
    }

    /// The command's name. For a script, `script` and its SHA-1 digest.
    public let name: String
    public internal(set) var outcome: Outcome
    public let duration: Nanoseconds
}
