// How one command of a program went, for statistics.

import KVBase

public struct CommandRun: Sendable {
    public enum Outcome: Sendable {
        case succeeded
        /// The command's reply is an error.
        case failed
        /// The command exceeded a limit, and was rolled back.
        case aborted
    }

    /// The command's name. For a script, `script` and its SHA-1 digest.
    public let name: String
    public internal(set) var outcome: Outcome
    public let duration: Nanoseconds
    /// Whether the command is a form of `EVAL` or `EVALSHA`, or a subcommand of `SCRIPT`.
    public var isScript = false
}

extension [CommandRun] {
    /// Returns the names of the aborted commands among the runs of one program. An aborted transaction gives a single
    /// name: its last command's, if that is a script or its only command, and otherwise `transaction`.
    public func abortedNames(isTransaction: Bool) -> [String] {
        guard isTransaction else { return filter { $0.outcome == .aborted }.map(\.name) }
        guard let last, last.outcome == .aborted else { return [] }
        return [count == 1 || last.isScript ? last.name : "transaction"]
    }
}
