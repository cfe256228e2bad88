// Arguments that several commands on collections share. The messages are those of Redis, which programs look for.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

extension DatabaseError {
    static func invalid(_ message: String) -> DatabaseError {
        DatabaseError(.invalidRequest, message)
    }
}

extension ParsedCommand {
    func slice(_ position: Int) -> ByteSlice { bytes(position)[...] }

    func int(_ position: Int) throws(DatabaseError) -> Int { Int(try canonicalInteger(position)) }

    /// Parses the argument at `position` as an integer of at least `least`, or throws an error with `message`.
    func int(_ position: Int, atLeast least: Int, or message: String) throws(DatabaseError) -> Int {
        guard let number = Int64(canonical: self[position]), number >= least else {
            throw .invalid(message)
        }
        return Int(number)
    }

    /// Parses the argument at `position` as an integer other than `Int.min`, so that it can be negated.
    func symmetricInt(_ position: Int) throws(DatabaseError) -> Int {
        let number = try int(position)
        guard number != .min else {
            throw .invalid("value is out of range, value must between \(-Int.max) and \(Int.max)")
        }
        return number
    }

    /// Parses the optional count argument of LPOP, RPOP, SPOP, ZPOPMIN or ZPOPMAX; nil if it is absent. Throws if it is
    /// not a non-negative integer.
    func popCount() throws(DatabaseError) -> Int? {
        guard count > 2 else { return nil }
        return try int(2, atLeast: 0, or: "value is out of range, must be positive")
    }

    func score(_ position: Int, or message: String = "value is not a valid float")
        throws(DatabaseError) -> Score
    {
        guard let score = Score(slice(position)) else { throw .invalid(message) }
        return score
    }

    func scanCursor(_ position: Int) throws(DatabaseError) -> UInt64 {
        guard let cursor = UInt64(text(position)) else { throw .invalidCursor }
        return cursor
    }

    func timeout(inSecondsAt position: Int) throws(DatabaseError) -> Nanoseconds {
        let seconds = try score(position, or: "timeout is not a float or out of range")
        guard seconds >= .zero else { throw .invalid("timeout is negative") }
        guard let count = seconds.milliseconds else { throw .invalid("timeout is out of range") }
        return Self.timeout(milliseconds: count)
    }

    /// Converts a timeout, capped at about 35 years so that adding it to a clock cannot overflow.
    static func timeout(milliseconds: Int64) -> Nanoseconds {
        .milliseconds(UInt64(clamping: min(milliseconds, 1 << 40)))
    }

    /// The positions of the keys that follow the `numkeys` argument at `position`; empty if that number is invalid.
    func countedKeys(after position: Int) -> Range<Int> {
        let first = position + 1
        guard let number = Int64(canonical: self[position]), number > 0, number <= count - first
        else { return first..<first }
        return first..<first + Int(number)
    }

    /// Parses the LIMIT value of SINTERCARD or ZINTERCARD at `position`. 0 means no limit, and gives `Int.max`.
    func cardinalityLimit(_ position: Int) throws(DatabaseError) -> Int {
        let limit = try int(position, atLeast: 0, or: "LIMIT can't be negative")
        return limit == 0 ? .max : limit
    }
}

/// The arguments of LMPOP and ZMPOP: `numkeys key [key ...] end [COUNT count]`.
struct MultiPop {
    let keys: Range<Int>
    /// Whether to pop from the left of a list, or the lowest scores of a sorted set.
    let isFromStart: Bool
    private(set) var count = 1

    init(_ command: ParsedCommand, at position: Int, start: StaticString, end: StaticString)
        throws(DatabaseError)
    {
        _ = try command.int(position, atLeast: 1, or: "numkeys should be greater than 0")
        keys = command.countedKeys(after: position)
        let index = keys.upperBound
        guard !keys.isEmpty, index < command.count else { throw .syntax }
        isFromStart = command.argument(index, is: start)
        guard isFromStart || command.argument(index, is: end) else { throw .syntax }
        guard index + 1 < command.count else { return }
        guard index + 2 < command.count, command.argument(index + 1, is: "COUNT") else {
            throw .syntax
        }
        count = try command.int(index + 2, atLeast: 1, or: "count should be greater than 0")
        guard index + 3 == command.count else { throw .syntax }
    }
}

/// How many elements SRANDMEMBER, ZRANDMEMBER or HRANDFIELD returns from a collection, and whether they may repeat.
struct DrawCount {
    let count: Int
    let repeats: Bool

    /// `wanted` is the count argument, and `available` the collection's size. A negative `wanted` allows repeats.
    init(_ wanted: Int, among available: Int) throws(DatabaseError) {
        repeats = wanted < 0
        count =
            repeats && available > 0
            ? Int(clamping: wanted.magnitude) : max(0, min(wanted, available))
        try Evaluation.checkReply(elements: count)
    }
}

extension Range<Int> {
    /// The positions `first` through `last`, clamped to `count` elements. Negative positions count from the end.
    init(first: Int, last: Int, among count: Int) {
        let start = first < 0 ? Swift.max(0, count + first) : first
        let last = last < 0 ? count + last : Swift.min(last, count - 1)
        self = start <= last ? start..<last + 1 : 0..<0
    }

    /// Returns the positions of the same elements, counted from the other end of a sequence of `count` elements.
    func mirrored(among count: Int) -> Range<Int> { count - upperBound..<count - lowerBound }

    /// The first `length` positions of this range if `atStart`, and otherwise the last; fewer if it is shorter.
    func end(_ length: Int, atStart: Bool) -> Range<Int> {
        atStart ? prefix(length) : suffix(length)
    }
}
