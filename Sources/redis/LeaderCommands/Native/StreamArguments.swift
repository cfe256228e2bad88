// IDs and trimming options of the stream commands.

import CollectionCore
import KVBase
import RESP
import RedisCommands

extension DatabaseError {
    static let invalidStreamID = invalid("Invalid stream ID specified as stream command argument")
}

extension StreamID {
    private static let textBytesMax = 127

    /// Parses `milliseconds[-sequence]`. An omitted sequence is `missingSequence`.
    init(_ text: ByteSlice, missingSequence: UInt64 = 0) throws(DatabaseError) {
        let parts = text.split(
            separator: UInt8(ascii: "-"), maxSplits: 1, omittingEmptySubsequences: false)
        guard text.count <= Self.textBytesMax, let milliseconds = Self.number(parts[0]),
            let sequence = parts.count == 1 ? missingSequence : Self.number(parts[1])
        else { throw .invalidStreamID }
        self.init(milliseconds, sequence)
    }

    /// Parses a bound of a range to an inclusive ID. It also accepts `-`, `+`, and `(` before an ID to exclude it.
    init(bound text: ByteSlice, isUpper: Bool) throws(DatabaseError) {
        let missingSequence: UInt64 = isUpper ? .max : 0
        if text.count > 1, text.first == UInt8(ascii: "(") {
            let excluded = try StreamID(text.dropFirst(), missingSequence: missingSequence)
            guard let id = isUpper ? excluded.predecessor : excluded.successor else {
                throw .invalid("invalid \(isUpper ? "end" : "start") ID for the interval")
            }
            self = id
        } else if text.elementsEqual("-".utf8) {
            self = .min
        } else if text.elementsEqual("+".utf8) {
            self = .max
        } else {
            try self.init(text, missingSequence: missingSequence)
        }
    }

    private static func number(_ text: ByteSlice) -> UInt64? {
        UInt64(String(decoding: text, as: UTF8.self))
    }
}

/// The ID argument of XADD.
enum NewStreamID {
    case automatic
    case automaticSequence(milliseconds: UInt64)
    case exact(StreamID)

    init(_ text: ByteSlice) throws(DatabaseError) {
        if text.elementsEqual("*".utf8) {
            self = .automatic
        } else if text.suffix(2).elementsEqual("-*".utf8),
            !text.dropLast(2).contains(UInt8(ascii: "-"))
        {
            self = .automaticSequence(milliseconds: try StreamID(text.dropLast(2)).milliseconds)
        } else {
            self = .exact(try StreamID(text))
        }
    }

    func resolved(after last: StreamID, at now: Timestamp) throws(DatabaseError) -> StreamID {
        guard let next = last.successor else {
            throw .invalid(
                "The stream has exhausted the last possible ID, unable to add more items")
        }
        let id =
            switch self {
            case .automatic: max(next, StreamID(now.milliseconds, 0))
            case .automaticSequence(let milliseconds):
                StreamID(milliseconds, milliseconds == next.milliseconds ? next.sequence : 0)
            case .exact(let id): id
            }
        guard id > last else {
            throw .invalid(
                "The ID specified in XADD is equal or smaller than the target stream top item")
        }
        return id
    }
}

/// The options of XADD and XTRIM.
struct StreamOptions {
    private enum Threshold {
        case length(Int)
        case id(StreamID)
    }

    /// The most entries that one approximate (`~`) trim removes if LIMIT is not given, as in Redis.
    private static let limitDefault = 10_000

    private(set) var createsStream = true
    /// The ID argument of XADD and its position; nil for XTRIM, or if the arguments end before the ID.
    private(set) var id: (value: NewStreamID, position: Int)?
    private var threshold: Threshold?
    private var isApproximate = false
    /// The LIMIT option: the most entries that an approximate trim removes, or 0 for no limit. Nil if it was not given.
    private var limit: Int?

    init(_ command: ParsedCommand, adds: Bool) throws(DatabaseError) {
        var index = 2
        while index < command.count, id == nil {
            let hasValue = index + 1 < command.count
            if hasValue,
                command.argument(index, is: "MAXLEN") || command.argument(index, is: "MINID")
            {
                try readThreshold(command, at: &index)
            } else if hasValue, command.argument(index, is: "LIMIT") {
                index += 1
                limit = try Self.count(command, index, of: "LIMIT")
            } else if adds, command.argument(index, is: "NOMKSTREAM") {
                createsStream = false
            } else if adds {
                id = (try NewStreamID(command.slice(index)), index)
            } else {
                throw .syntax
            }
            index += 1
        }
        if threshold == nil, limit ?? 0 > 0 {
            throw .invalid(
                "syntax error, LIMIT cannot be used without specifying a trimming strategy")
        }
        if threshold == nil, !adds {
            throw .invalid("syntax error, XTRIM must be called with a trimming strategy")
        }
        if limit != nil, !isApproximate {
            throw .invalid("syntax error, LIMIT cannot be used without the special ~ option")
        }
    }

    /// Removes the oldest entries as MAXLEN or MINID requires, and returns their number. An approximate trim (`~`) uses
    /// the same exact threshold, but removes at most LIMIT entries.
    @discardableResult
    func trim(_ stream: StoredStream) throws(DatabaseError) -> Int {
        var count =
            switch threshold {
            case nil: 0
            case .length(let length): max(0, stream.count - length)
            case .id(let id): try stream.count(below: id)
            }
        if isApproximate, limit != 0 { count = min(count, limit ?? Self.limitDefault) }
        try stream.removeFirst(count)
        return count
    }

    /// Parses MAXLEN or MINID at `index`, and leaves `index` at the option's last argument.
    private mutating func readThreshold(_ command: ParsedCommand, at index: inout Int)
        throws(DatabaseError)
    {
        guard threshold == nil else {
            throw .invalid(
                "syntax error, MAXLEN and MINID options at the same time are not compatible")
        }
        let isLength = command.argument(index, is: "MAXLEN")
        index += 1
        if index + 1 < command.count {
            isApproximate = command.argument(index, is: "~")
            if isApproximate || command.argument(index, is: "=") { index += 1 }
        }
        threshold =
            try isLength
            ? .length(Self.count(command, index, of: "MAXLEN"))
            : .id(StreamID(command.slice(index)))
    }

    private static func count(_ command: ParsedCommand, _ index: Int, of option: String)
        throws(DatabaseError) -> Int
    {
        let count = try command.int(index)
        guard count >= 0 else { throw .invalid("The \(option) argument must be >= 0.") }
        return count
    }
}
