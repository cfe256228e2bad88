// A server whose keys can be read: a router, or a Redis server.

import KVBase
import RESP
import RecordFiles

enum KeyKind: Equatable {
    case missing
    case value(KeyType)
    /// The key names a Rangekeeper table, which Redis clients see as a hash.
    case table
    /// The key has a type that kvctl does not know, such as a Redis module's type. The value is the type's name.
    case foreign(String)
}

protocol KeyServer: AnyObject {
    /// Runs idempotent commands, in any order, and returns their replies in the order of `commands`. A permanent error
    /// is returned as that command's reply.
    func replies(to commands: [[Bytes]]) throws(Failure) -> [RESPReply]
    func kinds(of keys: [Bytes]) throws(Failure) -> [KeyKind]
}

extension KeyServer {
    /// Runs idempotent `commands` and returns their replies. Throws an error that names `key` if one is refused.
    @discardableResult
    func run(_ commands: [[Bytes]], on key: Bytes) throws(Failure) -> [RESPReply] {
        let replies = try replies(to: commands)
        for case .error(let message) in replies { throw Failure(key: key, message) }
        return replies
    }

    /// The server's clock, in Unix milliseconds.
    func time() throws(Failure) -> UInt64 { try replies(to: [redis("TIME")])[0].time() }

    /// Returns the result of TYPE for each key. TYPE reports a table as a hash, so the result is never `.table`.
    func types(of keys: [Bytes]) throws(Failure) -> [KeyKind] {
        let command = redis("TYPE")
        return try zip(keys, try replies(to: keys.map { command + [$0] })).map {
            (key, reply) throws(Failure) in
            if case .error(let message) = reply { throw Failure(key: key, message) }
            guard let name = reply.text else { throw Failure(unexpectedReplyTo: "TYPE") }
            return name == "none"
                ? .missing : KeyType(rawValue: name).map(KeyKind.value) ?? .foreign(name)
        }
    }
}

extension RESPReply {
    var integer: Int64? {
        if case .integer(let value) = self { value } else { nil }
    }

    var isUnknownCommand: Bool { isError(beginning: "ERR unknown command") }

    /// Returns whether this is an error whose message begins with `prefix`. Redis errors have no separate error code.
    func isError(beginning prefix: String) -> Bool {
        if case .error(let line) = self { line.hasPrefix(prefix) } else { false }
    }

    /// Reads the reply to TIME, as Unix milliseconds.
    func time() throws(Failure) -> UInt64 {
        if case .error(let line) = self { throw Failure(.refused, "TIME: \(line)") }
        let parts = (elements ?? []).compactMap { $0.text.flatMap { UInt64($0) } }
        guard parts.count == 2, parts[0] < 1 << 48 else { throw Failure(unexpectedReplyTo: "TIME") }
        return parts[0] * 1_000 + parts[1] / 1_000
    }

    /// Parses a flat array of groups of `stride` elements, each starting with a field's name and value. Returns nil if
    /// the reply has another shape.
    func fields(stride: Int) -> [KeyEntry.Field]? {
        guard let elements, elements.count % stride == 0 else { return nil }
        var fields: [KeyEntry.Field] = []
        for index in Swift.stride(from: 0, to: elements.count, by: stride) {
            guard let name = elements[index].bytes, let value = elements[index + 1].bytes else {
                return nil
            }
            fields.append(KeyEntry.Field(name: name, value: value))
        }
        return fields
    }

    /// The value after `name` in a flat array of names and values.
    func member(_ name: String) -> RESPReply? {
        let all = elements ?? []
        return stride(from: 0, to: all.count - 1, by: 2).first { all[$0].text == name }
            .map { all[$0 + 1] }
    }
}

extension Failure {
    init(key: Bytes, _ problem: String) {
        self.init(.refused, "key '\(Self.shown(key))': \(problem)")
    }

    init(unexpectedReplyTo command: String) {
        self.init(.failure, "unexpected response to \(command)")
    }

    /// Escapes and shortens a key for a message.
    static func shown(_ key: Bytes) -> String { TextTable.shortened(PrintedKey.escaped(key)) }
}
