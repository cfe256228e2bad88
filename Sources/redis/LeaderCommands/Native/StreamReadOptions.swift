import KVBase
import RESP
import RedisCommands

/// The arguments of XREAD and XREADGROUP.
struct StreamReadOptions {
    /// Replaces each `>` of an XREADGROUP that is retried after it has blocked.
    static let blockedMark = Bytes(">blocked".utf8)

    /// The positions of the keys among the arguments. The keys' IDs follow them, in the same order.
    private(set) var keys = 0..<0
    private(set) var limit = Int.max
    private(set) var timeout: Nanoseconds?
    /// The position of the group's name among the arguments; the consumer's name is next. 0 for XREAD.
    private(set) var group = 0
    /// Whether NOACK was given, so that delivered entries count as acknowledged and never become pending.
    private(set) var skipsPending = false

    init(_ command: ParsedCommand, inGroup: Bool) throws(DatabaseError) {
        func requireGroup(for option: String) throws(DatabaseError) {
            guard !inGroup else { return }
            throw .invalid(
                "The \(option) option is only supported by XREADGROUP. You called XREAD instead.")
        }
        var index = 1
        while keys.isEmpty {
            guard index < command.count else { throw .syntax }
            let following = command.count - index - 1
            if following > 0, command.argument(index, is: "STREAMS") {
                guard following % 2 == 0 else {
                    let (name, symbol) = inGroup ? ("xreadgroup", ">") : ("xread", "$")
                    throw .invalid(
                        "Unbalanced '\(name)' list of streams: for each stream key an ID or"
                            + " '\(symbol)' must be specified.")
                }
                keys = index + 1..<index + 1 + following / 2
            } else if following > 0, command.argument(index, is: "COUNT") {
                let count = try command.int(index + 1)
                limit = count > 0 ? count : .max
                index += 2
            } else if following > 0, command.argument(index, is: "BLOCK") {
                let count = try command.int(
                    index + 1, atLeast: .min, or: "timeout is not an integer or out of range")
                guard count >= 0 else { throw .invalid("timeout is negative") }
                timeout = ParsedCommand.timeout(milliseconds: Int64(count))
                index += 2
            } else if following > 1, command.argument(index, is: "GROUP") {
                try requireGroup(for: "GROUP")
                group = index + 1
                index += 3
            } else if command.argument(index, is: "NOACK") {
                try requireGroup(for: "NOACK")
                skipsPending = true
                index += 1
            } else {
                throw .syntax
            }
        }
        guard group > 0 || !inGroup else { throw .invalid("Missing GROUP option for XREADGROUP") }
    }

    /// The positions of the keys; none if the arguments are invalid.
    static func keys(of command: ParsedCommand, inGroup: Bool) -> [Int] {
        (try? StreamReadOptions(command, inGroup: inGroup)).map { Array($0.keys) } ?? []
    }
}

extension RESPWriter {
    /// Begins the reply of a read that has found entries in `count` streams.
    mutating func streams(count: Int) {
        if version == .three { map(pairs: count) } else { array(count: count) }
    }

    /// Begins the part of an XREAD or XREADGROUP reply for the stream `key`. The array of its entries must follow.
    mutating func stream(_ key: UnsafeRawBufferPointer) {
        if version != .three { array(count: 2) }
        bulk(key)
    }
}
