// The mistakes in a topology file.
import KVBase

public struct TopologyError: Error, Equatable, Sendable, CustomStringConvertible {
    public struct Problem: Error, Equatable, Sendable {
        public enum Kind: Sendable {
            case unreadable, syntax, limit, unknown, missing, duplicate, invalid, conflict, secret
        }

        public let kind: Kind
        /// The line number, from 1. Nil if the problem concerns the file as a whole.
        public let line: Int?
        public let message: String
    }

    public let path: String
    /// The problems, in the order of their lines.
    public let problems: [Problem]

    /// One line per problem, as `PATH:LINE: MESSAGE`, or `PATH: MESSAGE` if it concerns the whole file.
    public var description: String {
        problems.map { problem in
            let location = problem.line.map { "\(path):\($0)" } ?? path
            return EscapedText.printable("\(location): \(problem.message)", keepsLayout: false)
        }.joined(separator: "\n")
    }
}

typealias Problem = TopologyError.Problem
