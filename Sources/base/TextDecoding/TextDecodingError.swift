// Why the bytes of a file are not text.

import KVBase

/// Lines count from 1, and offsets from 0.
public enum TextDecodingError: Error, Equatable, Sendable {
    case unknownEncoding(String)
    case invalidBytes(encoding: String, line: Int, offset: Int, first: UInt8)
    case incompleteCharacter(encoding: String, line: Int)
    case nulCharacter(line: Int)

    public var line: Int? {
        switch self {
        case .unknownEncoding: nil
        case .invalidBytes(_, let line, _, _), .incompleteCharacter(_, let line),
            .nulCharacter(let line):
            line
        }
    }

    /// What is wrong, without the line and without advice.
    public var cause: String {
        switch self {
        case .unknownEncoding(let name):
            "unknown encoding '\(name)'; `iconv --list` prints the known ones"
        case .invalidBytes(let encoding, _, let offset, let first):
            "byte 0x\(hex(UInt64(first), count: 2)) at offset \(offset) is not valid \(encoding)"
        case .incompleteCharacter(let encoding, _):
            "the file ends in the middle of a \(encoding) character"
        case .nulCharacter:
            "the text has a NUL character, as UTF-16 without a byte order mark does"
        }
    }

    /// The cause with advice, for a file whose encoding the user cannot name.
    public var causeAndAdvice: String { line == nil ? cause : "\(cause); save the file as UTF-8" }

    /// The whole message for such a file, to follow its name.
    public var message: String { (line.map { "line \($0): " } ?? "") + causeAndAdvice }
}
