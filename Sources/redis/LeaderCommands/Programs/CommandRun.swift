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
    /// Whether it is `EVAL`, `EVAL_RO` or a subcommand of `SCRIPT`.
    public var isScript = false
}

extension [CommandRun] {
    /// Names what was aborted among the runs of one program, once for each abort. A transaction is aborted as a whole,
    /// and goes by its last command if that is a script or its only one.
    public func abortedNames(isTransaction: Bool) -> [String] {
        guard isTransaction else { return filter { $0.outcome == .aborted }.map(\.name) }
        guard let last, last.outcome == .aborted else { return [] }
        return [count == 1 || last.isScript ? last.name : "transaction"]
    }
}
