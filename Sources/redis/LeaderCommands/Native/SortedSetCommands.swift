// Commands on single members of a sorted set.

import CollectionCore
import KVBase
import RESP
import RedisCommands

enum SortedSetCommands {
    private static let sortedSet = CommandFamily(.sortedSet)
    private static let membersForm = "key member [member ...]"

    static let all: [LeaderCommand] = [
        sortedSet.command(
            "zadd", -4, .writes, "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]",
            "add members to a sorted set, or change their scores",
            // Options precede the first score.
            alsoReads: { command in
                (2..<command.count - 2).prefix { Score(command.slice($0)) == nil }.contains {
                    command.argument($0, is: "INCR")
                }
            },
            run: add(increments: false)),
        sortedSet.command(
            "zincrby", 4, .takes, "key increment member",
            "increment the score of a member; returns the result", run: add(increments: true)),
        sortedSet.command(
            "zrem", -3, .writes, membersForm,
            "remove members from a sorted set; returns how many existed", run: remove),
        sortedSet.command(
            "zcard", 2, .reads, "key", "return the number of members of a sorted set", run: count),
        sortedSet.command(
            "zscore", 3, .reads, "key member", "return the score of a member, or nil",
            run: scores(isArray: false)),
        sortedSet.command(
            "zmscore", -3, .reads, membersForm, "like ZSCORE, for several members",
            run: scores(isArray: true)),
        sortedSet.command(
            "zrank", -3, .reads, "key member [WITHSCORE]",
            "return the rank of a member, from the lowest score",
            run: rank(isReversed: false)),
        sortedSet.command(
            "zrevrank", -3, .reads, "key member [WITHSCORE]",
            "return the rank of a member, from the highest score", run: rank(isReversed: true)),
        sortedSet.command(
            "zrandmember", -2, .reads, "key [count [WITHSCORES]]",
            "return random members; a negative count allows repeats", run: draw),
        sortedSet.command(
            "zscan", -3, .reads, "key cursor [MATCH pattern] [COUNT n]",
            "iterate over a sorted set; returns one page of members with scores, and the next cursor",
            run: scan),
    ]

    /// Replaces the value of `key` with a sorted set of `elements`, and replies with their number.
    static func store(_ elements: [ScoredMember], as key: Bytes, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let destination = try StoredSortedSet(replacing: key, in: evaluation.store)
        for element in elements { try destination.update(element.member) { _ in element.score } }
        try destination.save()
        evaluation.write(elements.count)
    }

    private struct AddOptions {
        private(set) var increments: Bool
        private(set) var countsChanges = false
        /// The position of the first score among the arguments.
        private(set) var start = 2
        private var ifAbsent = false
        private var ifPresent = false
        private var ifGreater = false
        private var ifLess = false

        init(_ command: ParsedCommand, increments: Bool) throws(DatabaseError) {
            self.increments = increments
            while start < command.count, take(command) { start += 1 }
            let remaining = command.count - start
            guard remaining > 0, remaining % 2 == 0 else { throw .syntax }
            if ifAbsent, ifPresent {
                throw .invalid("XX and NX options at the same time are not compatible")
            }
            if ifAbsent && (ifGreater || ifLess) || ifGreater && ifLess {
                throw .invalid("GT, LT, and/or NX options at the same time are not compatible")
            }
            if self.increments, remaining > 2 {
                throw .invalid("INCR option supports a single increment-element pair")
            }
        }

        /// Returns the score that ZADD stores for a member whose current score is `old`; nil if NX, XX, GT or LT
        /// prevents the change.
        func newScore(_ given: Score, after old: Score?) throws(DatabaseError) -> Score? {
            guard let old else { return ifPresent ? nil : given }
            guard !ifAbsent else { return nil }
            guard let new = increments ? old.adding(given) : given else {
                throw .invalid("resulting score is not a number (NaN)")
            }
            return ifGreater && new <= old || ifLess && new >= old ? nil : new
        }

        private mutating func take(_ command: ParsedCommand) -> Bool {
            if command.argument(start, is: "NX") {
                ifAbsent = true
            } else if command.argument(start, is: "XX") {
                ifPresent = true
            } else if command.argument(start, is: "GT") {
                ifGreater = true
            } else if command.argument(start, is: "LT") {
                ifLess = true
            } else if command.argument(start, is: "CH") {
                countsChanges = true
            } else if command.argument(start, is: "INCR") {
                increments = true
            } else {
                return false
            }
            return true
        }
    }

    private static func add(increments: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let options = try AddOptions(command, increments: increments)
            let positions = stride(from: options.start, to: command.count, by: 2)
            let scores = try positions.map { (position) throws(DatabaseError) in
                try command.score(position)
            }
            let set = try StoredSortedSet(command.bytes(1), in: evaluation.store)
            var counted = 0
            for (position, score) in zip(positions, scores) {
                let (old, new) = try set.update(command.slice(position + 1)) {
                    (old) throws(DatabaseError) in try options.newScore(score, after: old)
                }
                if options.increments { evaluation.write(new) }
                if new != nil, old == nil || options.countsChanges && new != old { counted += 1 }
            }
            try set.save()
            if !options.increments { evaluation.write(counted) }
        }
    }

    private static func remove(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let set = try StoredSortedSet(command.bytes(1), in: evaluation.store)
        var removed = 0
        for position in 2..<command.count where try set.remove(command.slice(position)) {
            removed += 1
        }
        try set.save()
        evaluation.write(removed)
    }

    private static func count(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        evaluation.write(try StoredSortedSet(command.bytes(1), in: evaluation.store).count)
    }

    private static func scores(isArray: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let set = try StoredSortedSet(command.bytes(1), in: evaluation.store)
            if isArray { evaluation.reply.array(count: command.count - 2) }
            for position in 2..<command.count {
                evaluation.write(try set.score(of: command.slice(position)))
            }
            try evaluation.checkReplySize()
        }
    }

    private static func rank(isReversed: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            guard command.count <= 4 else { throw .wrongArity(isReversed ? "zrevrank" : "zrank") }
            let withScore = command.count == 4
            guard !withScore || command.argument(3, is: "WITHSCORE") else { throw .syntax }
            let set = try StoredSortedSet(command.bytes(1), in: evaluation.store)
            guard let rank = try set.rank(of: command.slice(2)) else {
                return withScore ? evaluation.reply.nullArray() : evaluation.reply.null()
            }
            if withScore { evaluation.reply.array(count: 2) }
            evaluation.write(isReversed ? set.count - 1 - rank : rank)
            if withScore { evaluation.write(try set.score(of: command.slice(2))) }
        }
    }

    private static func draw(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let wanted = command.count > 2 ? try command.symmetricInt(2) : nil
        let withScores = command.count == 4 && command.argument(3, is: "WITHSCORES")
        guard command.count <= 3 || withScores else { throw .syntax }
        if withScores, let wanted, abs(wanted) > Int.max / 2 {
            throw .invalid("value is out of range")
        }
        let set = try StoredSortedSet(command.bytes(1), in: evaluation.store)
        guard let wanted else {
            return try evaluation.write(set.draws(repeats: true).next()?.member)
        }
        let draw = try DrawCount(wanted, among: set.count)
        try evaluation.write(
            draw.count, of: set.draws(repeats: draw.repeats), withScores: withScores)
    }

    private static func scan(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let cursor = try command.scanCursor(2)
        let set = try StoredSortedSet(command.bytes(1), in: evaluation.store)
        let options = try ScanOptions(ofMembers: command)
        let page = try set.scan(from: cursor, count: options.count)
        let elements = page.elements.filter { options.matches(Bytes($0.member)) }.sorted()
        evaluation.reply.array(count: 2)
        evaluation.reply.bulk(String(page.cursor))
        evaluation.reply.array(count: 2 * elements.count)
        for element in elements {
            try evaluation.write(element.member)
            // The score is a bulk string even in RESP3.
            evaluation.reply.bulk(element.score.text)
        }
    }
}
