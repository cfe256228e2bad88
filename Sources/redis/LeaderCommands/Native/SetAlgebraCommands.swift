// Commands that combine sets.

import CollectionCore
import KVBase
import RESP
import RedisCommands

enum SetAlgebraCommands {
    private static let set = CommandFamily(.set)

    static let all: [LeaderCommand] =
        forms("sunion", .union, "the union of sets")
        + forms("sinter", .intersection, "the intersection of sets")
        + forms("sdiff", .difference, "the members of the first set that are in no other") + [
            set.command(
                "sintercard", -3, .reads, keys: .counted(at: 1),
                "numkeys key [key ...] [LIMIT limit]", "count the members that all sets have",
                run: countCommon)
        ]

    private static func forms(_ name: String, _ operation: Combination.Operation, _ result: String)
        -> [LeaderCommand]
    {
        [
            set.command(name, -2, .reads, keys: .through(-1), "key [key ...]", "return \(result)") {
                (command, evaluation) throws(DatabaseError) in
                let result = try sets(1..<command.count, command, evaluation).result(of: operation)
                try SetCommands.write(result.map(\.member), into: evaluation)
            },
            set.command(
                "\(name)store", -3, .stores, keys: .through(-1), "destination key [key ...]",
                "store \(result); returns the number of members"
            ) { (command, evaluation) throws(DatabaseError) in
                let result = try sets(2..<command.count, command, evaluation).result(of: operation)
                let destination = try StoredSet(replacing: command.bytes(1), in: evaluation.store)
                for element in result { try destination.insert(element.member) }
                try destination.save()
                evaluation.write(result.count)
            },
        ]
    }

    private static func countCommon(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        _ = try command.int(1, atLeast: 1, or: "numkeys should be greater than 0")
        let keys = command.countedKeys(after: 1)
        guard !keys.isEmpty else {
            throw .invalid("Number of keys can't be greater than number of args")
        }
        var limit = Int.max
        for index in stride(from: keys.upperBound, to: command.count, by: 2) {
            guard index + 1 < command.count, command.argument(index, is: "LIMIT") else {
                throw .syntax
            }
            limit = try command.cardinalityLimit(index + 1)
        }
        var combination = try sets(keys, command, evaluation)
        combination.limit = limit
        evaluation.write(try combination.result(of: .intersection).count)
    }

    private static func sets(_ keys: Range<Int>, _ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError) -> Combination
    {
        let operands = try keys.map { (position) throws(DatabaseError) in
            try Operand(set: command.bytes(position), in: evaluation.store)
        }
        return Combination(operands)
    }
}
