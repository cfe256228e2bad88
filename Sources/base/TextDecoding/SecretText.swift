// Reads the files that hold passwords, tokens and keys.

import KVBase

/// The text of a secret's file. Errors never quote any of its content.
public enum SecretText {
    public enum Problem: Error, Equatable, Sendable {
        case notText, empty, severalLines, surroundingSpace

        /// What is wrong and what to do, to follow the file's name.
        public var message: String {
            switch self {
            case .notText: "is not UTF-8 text; save it as UTF-8"
            case .empty: "is empty"
            case .severalLines: "has several lines; it must contain only the secret"
            case .surroundingSpace: "has white space before or after the secret; remove it"
            }
        }
    }

    /// Returns the lines of a file that may have several, such as a key file. Final blank lines are dropped, and at
    /// least one line remains.
    public static func lines(of bytes: Bytes) throws(Problem) -> [String] {
        guard let text = try? TextDecoder.text(of: bytes) else { throw .notText }
        var lines = text.split(omittingEmptySubsequences: false) {
            $0 == "\n" || $0 == "\r" || $0 == "\r\n"
        }
        while lines.last?.allSatisfy(\.isWhitespace) == true { lines.removeLast() }
        guard !lines.isEmpty else { throw .empty }
        return lines.map(String.init)
    }

    /// Returns a password or token, which is the only line of its file. White space at its ends is refused, because
    /// nobody sees it in an editor, and dropping it might change the secret.
    public static func line(of bytes: Bytes) throws(Problem) -> String {
        let lines = try Self.lines(of: bytes)
        guard lines.count == 1 else { throw .severalLines }
        guard lines[0].first?.isWhitespace == false, lines[0].last?.isWhitespace == false else {
            throw .surroundingSpace
        }
        return lines[0]
    }

    /// Like `lines`, with an error of the code `invalidRequest` that begins with `name`.
    public static func lines(of bytes: Bytes, named name: String) throws(DatabaseError) -> [String]
    {
        do { return try lines(of: bytes) } catch { throw refusal(name, error) }
    }

    /// Like `line`, with an error of the code `invalidRequest` that begins with `name`.
    public static func line(of bytes: Bytes, named name: String) throws(DatabaseError) -> String {
        do { return try line(of: bytes) } catch { throw refusal(name, error) }
    }

    private static func refusal(_ name: String, _ problem: Problem) -> DatabaseError {
        DatabaseError(.invalidRequest, "\(name) \(problem.message)")
    }
}
