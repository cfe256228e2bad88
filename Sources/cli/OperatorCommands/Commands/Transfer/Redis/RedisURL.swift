// The address of a Redis server: redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB].

import KVBase

struct RedisURL {
    /// An invalid URL. The message never quotes it, since any part may be a misplaced password.
    struct Problem: Error { var message: String }

    let usesTLS: Bool
    /// The server's address, as `host:port`.
    let address: String
    /// The user name, or nil for the default user.
    let user: Bytes?
    let password: Bytes?
    /// The database to import, or nil for all of them.
    let database: Int?

    /// The URL for messages, without the user and the password.
    var shown: String { (usesTLS ? "rediss://" : "redis://") + address }

    init(_ text: String) throws(Problem) {
        usesTLS = text.hasPrefix("rediss://")
        guard usesTLS || text.hasPrefix("redis://") else {
            throw Problem(message: "must begin with redis:// or rediss://")
        }
        var rest = Bytes(text.utf8).dropFirst(usesTLS ? 9 : 8)
        var login: [Bytes] = []
        // Split at the last @, so that a password may contain @ and / unescaped.
        if let at = rest.lastIndex(of: UInt8(ascii: "@")) {
            login = try Self.split(rest[..<at], at: ":").map(Self.unescaped)
            rest = rest[(at + 1)...]
        }
        user = login.first.flatMap { $0.isEmpty ? nil : $0 }
        password = login.dropFirst().first.flatMap { $0.isEmpty ? nil : $0 }
        let parts = Self.split(rest, at: "/").map { String(decoding: $0, as: UTF8.self) }
        address = try Self.address(parts[0])
        guard parts.count == 2, !parts[1].isEmpty else {
            database = nil
            return
        }
        guard let number = UInt16(parts[1]) else {
            throw Problem(message: "can have only a database number after the port")
        }
        database = Int(number)
    }

    private static func address(_ text: String) throws(Problem) -> String {
        // An IPv6 address has colons within its brackets.
        let hostEnd =
            text.hasPrefix("[")
            ? text.firstIndex(of: "]").map(text.index(after:))
            : text.firstIndex(of: ":") ?? text.endIndex
        guard let hostEnd, hostEnd > text.startIndex,
            text[..<hostEnd].allSatisfy({
                $0.isASCII && ($0.isLetter || $0.isNumber || ".-_:[]%".contains($0))
            })
        else { throw Problem(message: "has no valid host") }
        let suffix = text[hostEnd...]
        guard
            let port = suffix.isEmpty
                ? 6379 : suffix.first == ":" ? UInt16(suffix.dropFirst()) : nil, port > 0
        else { throw Problem(message: "has no valid port") }
        return "\(text[..<hostEnd]):\(port)"
    }

    /// Splits `bytes` at the first `mark`, into one or two parts.
    private static func split(_ bytes: ArraySlice<UInt8>, at mark: Unicode.Scalar) -> [ArraySlice<
        UInt8
    >] {
        bytes.split(separator: UInt8(ascii: mark), maxSplits: 1, omittingEmptySubsequences: false)
    }

    private static func unescaped(_ text: ArraySlice<UInt8>) throws(Problem) -> Bytes {
        var (rest, bytes) = (text, Bytes())
        while let byte = rest.popFirst() {
            guard byte == UInt8(ascii: "%") else {
                bytes.append(byte)
                continue
            }
            let digits = String(decoding: rest.prefix(2), as: UTF8.self)
            guard digits.count == 2, digits.allSatisfy(\.isHexDigit),
                let value = UInt8(digits, radix: 16)
            else {
                throw Problem(
                    message: "has an invalid escape in the user or password; write % as %25")
            }
            bytes.append(value)
            rest = rest.dropFirst(2)
        }
        return bytes
    }
}
