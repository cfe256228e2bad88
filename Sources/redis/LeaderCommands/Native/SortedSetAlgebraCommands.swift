// Commands that combine sorted sets. Their inputs may also be plain sets.

import KVBase
import RESP
import RedisCommands

enum SortedSetAlgebraCommands {
    private enum Output { case reply, destination, count }

    private static let sortedSet = CommandFamily(.sortedSet)
    private static let keysForm = "numkeys key [key ...]"

    static let all: [LeaderCommand] =
        forms("zunion", .union, "the union of sorted sets")
        + forms("zinter", .intersection, "the intersection of sorted sets")
        + forms("zdiff", .difference, "the members of the first sorted set that are in no other")
        + [
            sortedSet.command(
                "zintercard", -3, .reads, keys: .counted(at: 1), "\(keysForm) [LIMIT limit]",
                "count the members that all sorted sets have",
                run: combine("zintercard", .intersection, .count))
        ]

    private static func forms(_ name: String, _ operation: Combination.Operation, _ result: String)
        -> [LeaderCommand]
    {
        let syntax =
            operation == .difference
            ? keysForm : "\(keysForm) [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX]"
        return [
            sortedSet.command(
                name, -3, .reads, keys: .counted(at: 1), "\(syntax) [WITHSCORES]",
                "return \(result)",
                run: combine(name, operation, .reply)),
            sortedSet.command(
                "\(name)store", -4, .stores, keys: .destinationAndCounted, "destination \(syntax)",
                "store \(result); returns the number of members",
                run: combine("\(name)store", operation, .destination)),
        ]
    }

    private static func combine(
        _ name: String, _ operation: Combination.Operation, _ output: Output
    )
        -> LeaderCommand.Body
    {
        { (command, evaluation) throws(DatabaseError) in
            let countPosition = output == .destination ? 2 : 1
            guard try command.int(countPosition) > 0 else {
                throw .invalid("at least 1 input key is needed for '\(name)' command")
            }
            let keys = command.countedKeys(after: countPosition)
            guard !keys.isEmpty else { throw .syntax }
            let operands = try keys.map { (position) throws(DatabaseError) in
                try Operand(setOrSortedSet: command.bytes(position), in: evaluation.store)
            }
            var combination = Combination(operands)
            let withScores = try readOptions(
                command, from: keys.upperBound, operation, output, into: &combination)
            let result = try combination.result(of: operation)
            switch output {
            case .count: evaluation.write(result.count)
            case .destination:
                try SortedSetCommands.store(result.sorted(), as: command.bytes(1), evaluation)
            case .reply:
                evaluation.writeHeader(members: result.count, withScores: withScores)
                for element in result.sorted() {
                    try evaluation.write(element, withScore: withScores)
                }
            }
        }
    }

    /// Parses the options, and returns whether WITHSCORES is among them.
    private static func readOptions(
        _ command: ParsedCommand, from start: Int, _ operation: Combination.Operation,
        _ output: Output, into combination: inout Combination
    ) throws(DatabaseError) -> Bool {
        let hasScoreOptions = operation != .difference && output != .count
        var (position, withScores) = (start, false)
        while position < command.count {
            let following = command.count - position - 1
            if hasScoreOptions, following >= combination.operands.count,
                command.argument(position, is: "WEIGHTS")
            {
                for index in combination.operands.indices {
                    position += 1
                    combination.operands[index].weight = try command.score(
                        position, or: "weight value is not a float")
                }
            } else if hasScoreOptions, following > 0, command.argument(position, is: "AGGREGATE") {
                position += 1
                combination.aggregate = try aggregate(command, position)
            } else if output == .reply, command.argument(position, is: "WITHSCORES") {
                withScores = true
            } else if output == .count, following > 0, command.argument(position, is: "LIMIT") {
                position += 1
                combination.limit = try command.cardinalityLimit(position)
            } else {
                throw .syntax
            }
            position += 1
        }
        return withScores
    }

    private static func aggregate(_ command: ParsedCommand, _ index: Int) throws(DatabaseError)
        -> Combination.Aggregate
    {
        if command.argument(index, is: "SUM") { return .sum }
        if command.argument(index, is: "MIN") { return .min }
        guard command.argument(index, is: "MAX") else { throw .syntax }
        return .max
    }
}
