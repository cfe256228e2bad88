// RESP2, written independently of the product's codec so that their bugs cannot cancel out.

enum Reply: Equatable {
    case null
    case status(String)
    case integer(Int)
    case bulk(String)
    case array([Reply])
    case error(ErrorReply)

    static let ok = Reply.status("OK")
    static let wrongType = Reply.error(code: "WRONGTYPE")

    static func error(code: String) -> Reply { .error(ErrorReply(line: code)) }
    static func value(_ text: String?) -> Reply { text.map(Reply.bulk) ?? .null }
    static func flag(_ isSet: Bool) -> Reply { .integer(isSet ? 1 : 0) }

    var text: String? { if case .bulk(let text) = self { text } else { nil } }
    var number: Int? { if case .integer(let number) = self { number } else { nil } }
    var elements: [Reply]? { if case .array(let elements) = self { elements } else { nil } }
    var errorCode: String? { if case .error(let error) = self { error.code } else { nil } }

    subscript(index: Int) -> Reply? { elements.flatMap { index < $0.count ? $0[index] : nil } }

    /// Leaves out error messages: they may name the scratch directory, which differs between runs.
    func add(to digest: inout UInt64) {
        func add(_ word: some BinaryInteger) {
            digest = digest &* 1_000_003 &+ UInt64(truncatingIfNeeded: word)
        }
        switch self {
        case .null: add(-1)
        case .status(let text), .bulk(let text): for byte in text.utf8 { add(byte) }
        case .integer(let number): add(number)
        case .array(let elements): for element in elements { element.add(to: &digest) }
        case .error(let error): for byte in error.code.utf8 { add(byte) }
        }
    }
}

/// Errors are equal if their codes are. The rest of the line is only for reports.
struct ErrorReply: Equatable {
    let line: String
    var code: String { String(line.prefix { $0 != " " }) }

    static func == (left: Self, right: Self) -> Bool { left.code == right.code }
}

extension Reply: CustomStringConvertible {
    var description: String {
        switch self {
        case .null: "nil"
        case .status(let text): text
        case .integer(let number): "\(number)"
        case .bulk(let text): "'\(text.abbreviated)'"
        case .array(let elements): "\(Array(elements.prefix(24)))"
        case .error(let error): error.line
        }
    }
}

extension String {
    var abbreviated: String { utf8.count > 40 ? "\(prefix(8))...(\(utf8.count) bytes)" : self }
}

func encode(command words: [String]) -> [UInt8] {
    var bytes = Array("*\(words.count)\r\n".utf8)
    for word in words { bytes += "$\(word.utf8.count)\r\n\(word)\r\n".utf8 }
    return bytes
}

struct ReplyParser {
    private var buffer: [UInt8] = []

    /// Returns the replies that these bytes complete.
    mutating func receive(_ bytes: [UInt8]) throws(ClientViolation) -> [Reply] {
        buffer += bytes
        var (replies, position, consumed) = ([Reply](), 0, 0)
        while let reply = try parse(at: &position) {
            replies.append(reply)
            consumed = position
        }
        buffer.removeFirst(consumed)
        return replies
    }

    private func parse(at position: inout Int) throws(ClientViolation) -> Reply? {
        guard let end = buffer[position...].firstIndex(of: 10) else { return nil }
        guard end >= position + 2, buffer[end - 1] == 13 else { throw malformed }
        let type = Unicode.Scalar(buffer[position])
        let line = String(decoding: buffer[position + 1..<end - 1], as: UTF8.self)
        position = end + 1
        switch (type, Int(line)) {
        case ("+", _): return .status(line)
        case ("-", _): return .error(ErrorReply(line: line))
        case (":", let number?): return .integer(number)
        case ("$", -1), ("*", -1): return .null
        case ("$", let count?) where count >= 0:
            guard count <= buffer.count - position - 2 else { return nil }
            let range = position..<position + count
            position += count + 2
            guard buffer[position - 2] == 13, buffer[position - 1] == 10 else { throw malformed }
            return .bulk(String(decoding: buffer[range], as: UTF8.self))
        case ("*", let count?) where count >= 0:
            var elements: [Reply] = []
            for _ in 0..<count {
                guard let element = try parse(at: &position) else { return nil }
                elements.append(element)
            }
            return .array(elements)
        default: throw malformed
        }
    }

    private var malformed: ClientViolation {
        let start = String(decoding: buffer.prefix(200), as: UTF8.self)
        return ClientViolation(.history, "malformed reply in \(start.debugDescription)")
    }
}
