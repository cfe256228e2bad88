// Commands on ranges of a sorted set.

import CollectionCore
import KVBase
import RESP
import RedisCommands

enum SortedSetRangeCommands {
    private static let sortedSet = CommandFamily(.sortedSet)
    private static let limitForm = "[LIMIT offset count]"
    private static let generalForm = "start stop [BYSCORE|BYLEX] [REV] \(limitForm)"

    static let all: [LeaderCommand] = [
        sortedSet.command(
            "zrange", -4, .reads, "key \(generalForm) [WITHSCORES]",
            "return the members in a range of ranks, scores or names", run: read(nil)),
        sortedSet.command(
            "zrangestore", -5, .stores, keys: .through(2), "destination source \(generalForm)",
            "store the members in a range; returns their number", run: store),
        sortedSet.command(
            "zrevrange", -4, .reads, "key start stop [WITHSCORES]",
            "return the members in a range of ranks, from the highest score",
            run: read(.rank, isReversed: true)),
        sortedSet.command(
            "zrangebyscore", -4, .reads, "key min max [WITHSCORES] \(limitForm)",
            "return the members in a range of scores", run: read(.score)),
        sortedSet.command(
            "zrevrangebyscore", -4, .reads, "key max min [WITHSCORES] \(limitForm)",
            "return the members in a range of scores, from the highest",
            run: read(.score, isReversed: true)),
        sortedSet.command(
            "zrangebylex", -4, .reads, "key min max \(limitForm)",
            "return the members in a range of names; all scores must be equal", run: read(.member)),
        sortedSet.command(
            "zrevrangebylex", -4, .reads, "key max min \(limitForm)",
            "like ZRANGEBYLEX, in reverse order", run: read(.member, isReversed: true)),
        sortedSet.command(
            "zcount", 4, .reads, "key min max", "count the members in a range of scores",
            run: count(.score, removes: false)),
        sortedSet.command(
            "zlexcount", 4, .reads, "key min max", "count the members in a range of names",
            run: count(.member, removes: false)),
        sortedSet.command(
            "zremrangebyrank", 4, .writes, "key start stop",
            "remove the members in a range of ranks", run: count(.rank, removes: true)),
        sortedSet.command(
            "zremrangebyscore", 4, .writes, "key min max",
            "remove the members in a range of scores", run: count(.score, removes: true)),
        sortedSet.command(
            "zremrangebylex", 4, .writes, "key min max", "remove the members in a range of names",
            run: count(.member, removes: true)),
    ]

    private struct Query {
        private(set) var isReversed: Bool
        private(set) var withScores = false
        private let range: SortedSetRange
        private var offset = 0
        /// The most members to return; negative for no limit.
        private var limit = -1

        /// Parses a range command whose key is the argument at position `key`. `fixedKind` is the kind of range that
        /// the command implies; nil if the options BYSCORE, BYLEX and REV choose the kind and direction.
        init(
            _ command: ParsedCommand, keyAt key: Int, _ fixedKind: SortedSetRange.Kind?,
            isReversed: Bool
        ) throws(DatabaseError) {
            self.isReversed = isReversed
            var kind = fixedKind
            var index = key + 3
            while index < command.count {
                if key == 1, command.argument(index, is: "WITHSCORES") {
                    withScores = true
                } else if index + 2 < command.count, command.argument(index, is: "LIMIT") {
                    (offset, limit) = (try command.int(index + 1), try command.int(index + 2))
                    index += 2
                } else if fixedKind == nil, !self.isReversed, command.argument(index, is: "REV") {
                    self.isReversed = true
                } else if kind == nil, command.argument(index, is: "BYSCORE") {
                    kind = .score
                } else if kind == nil, command.argument(index, is: "BYLEX") {
                    kind = .member
                } else {
                    throw .syntax
                }
                index += 1
            }
            let isByRank = kind == nil || kind == .rank
            if isByRank, limit != -1 {
                throw .invalid(
                    "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
                )
            }
            if withScores, kind == .member {
                throw .invalid("syntax error, WITHSCORES not supported in combination with BYLEX")
            }
            if isByRank { offset = 0 }
            let swaps = self.isReversed && !isByRank
            range = try SortedSetRange(
                kind ?? .rank, command, lower: key + (swaps ? 2 : 1), upper: key + (swaps ? 1 : 2))
        }

        func ranks(in set: StoredSortedSet) throws(DatabaseError) -> Range<Int> {
            guard offset >= 0 else { return 0..<0 }
            let all = try range.ranks(in: set, isReversed: isReversed)
            let rest = isReversed ? all.dropLast(offset) : all.dropFirst(offset)
            return limit < 0 ? rest : rest.end(limit, atStart: !isReversed)
        }
    }

    private static func read(_ kind: SortedSetRange.Kind?, isReversed: Bool = false)
        -> LeaderCommand.Body
    {
        { (command, evaluation) throws(DatabaseError) in
            let query = try Query(command, keyAt: 1, kind, isReversed: isReversed)
            let set = try StoredSortedSet(command.bytes(1), in: evaluation.store)
            let ranks = try query.ranks(in: set)
            try evaluation.write(
                ranks.count, of: set.elements(ranks, reversed: query.isReversed),
                withScores: query.withScores)
        }
    }

    private static func store(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let query = try Query(command, keyAt: 2, nil, isReversed: false)
        let set = try StoredSortedSet(command.bytes(2), in: evaluation.store)
        let ranks = try query.ranks(in: set)
        try SortedSetCommands.store(set.elements(ranks).all(), as: command.bytes(1), evaluation)
    }

    private static func count(_ kind: SortedSetRange.Kind, removes: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let range = try SortedSetRange(kind, command, lower: 2, upper: 3)
            let set = try StoredSortedSet(command.bytes(1), in: evaluation.store)
            let ranks = try range.ranks(in: set)
            if removes {
                try set.remove(ranks: ranks)
                try set.save()
            }
            evaluation.write(ranks.count)
        }
    }
}
