// LCS: the longest common subsequence of two strings.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

struct CommonSubsequence {
    /// A run of `length` bytes that both strings have, at the offsets `first` and `second`.
    private struct Match {
        var first: Int
        var second: Int
        var length: Int
    }

    static let command = CommandFamily(.string).command(
        "lcs", -3, .reads, keys: .through(2),
        "key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]",
        "return the longest common subsequence of two strings"
    ) { (command, evaluation) throws(DatabaseError) in
        let first = try string(command.bytes(1), in: evaluation.store)
        let second = try string(command.bytes(2), in: evaluation.store)
        let request = try CommonSubsequence(command)
        // The table of lengths.
        try evaluation.store.reserve(4 * (first.count + 1) * (second.count + 1))
        let matches = try matches(first, second, in: evaluation.store)
        request.write(matches, of: first, into: evaluation)
    }

    private var wantsLength = false
    private var wantsIndexes = false
    private var wantsMatchLengths = false
    private var matchLengthMin = 0

    private init(_ command: ParsedCommand) throws(DatabaseError) {
        var index = 3
        while index < command.count {
            if command.argument(index, is: "LEN") {
                wantsLength = true
            } else if command.argument(index, is: "IDX") {
                wantsIndexes = true
            } else if command.argument(index, is: "WITHMATCHLEN") {
                wantsMatchLengths = true
            } else if index + 1 < command.count, command.argument(index, is: "MINMATCHLEN") {
                index += 1
                matchLengthMin = try command.int(index)
            } else {
                throw .syntax
            }
            index += 1
        }
        if wantsLength, wantsIndexes {
            throw .invalid("If you want both the length and indexes, please just use IDX.")
        }
    }

    private static func string(_ key: Bytes, in store: any RecordStore) throws(DatabaseError)
        -> Bytes
    {
        guard let value = try store.value(of: key) else { return [] }
        guard value.kind == .string else {
            throw .invalid("The specified keys must contain string values")
        }
        return value.content
    }

    /// Returns the contiguous runs that make up the longest common subsequence, the last run first.
    private static func matches(_ first: Bytes, _ second: Bytes, in store: any RecordStore)
        throws(DatabaseError) -> [Match]
    {
        // At `row * width + column`: the result's length for prefixes of these lengths.
        let width = second.count + 1
        var lengths = [UInt32](repeating: 0, count: (first.count + 1) * width)
        for row in first.indices {
            try store.checkTime()
            for column in second.indices {
                let diagonal = row * width + column
                lengths[diagonal + width + 1] =
                    first[row] == second[column]
                    ? lengths[diagonal] + 1 : max(lengths[diagonal + 1], lengths[diagonal + width])
            }
        }
        var matches: [Match] = []
        var (row, column) = (first.count, second.count)
        while row > 0, column > 0 {
            var length = 0
            while row > 0, column > 0, first[row - 1] == second[column - 1] {
                (row, column, length) = (row - 1, column - 1, length + 1)
            }
            if length > 0 {
                matches.append(Match(first: row, second: column, length: length))
            } else if lengths[(row - 1) * width + column] > lengths[row * width + column - 1] {
                row -= 1
            } else {
                column -= 1
            }
        }
        return matches
    }

    private func write(_ matches: [Match], of first: Bytes, into evaluation: Evaluation) {
        let common = matches.reversed().flatMap { first[$0.first..<$0.first + $0.length] }
        guard wantsIndexes else {
            return wantsLength ? evaluation.write(common.count) : evaluation.reply.bulk(common)
        }
        let listed = matches.filter { $0.length >= matchLengthMin }
        evaluation.reply.map(pairs: 2)
        evaluation.reply.bulk("matches")
        evaluation.reply.array(count: listed.count)
        for match in listed {
            evaluation.reply.array(count: wantsMatchLengths ? 3 : 2)
            for start in [match.first, match.second] {
                evaluation.reply.array(count: 2)
                evaluation.write(start)
                evaluation.write(start + match.length - 1)
            }
            if wantsMatchLengths { evaluation.write(match.length) }
        }
        evaluation.reply.bulk("len")
        evaluation.write(common.count)
    }
}
