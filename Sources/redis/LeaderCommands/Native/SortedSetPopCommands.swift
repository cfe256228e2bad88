// Commands that take the members with the lowest or highest scores.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

enum SortedSetPopCommands {
    private static let sortedSet = CommandFamily(.sortedSet)
    private static let manyForm = "numkeys key [key ...] MIN|MAX [COUNT count]"

    static let all: [LeaderCommand] = [
        sortedSet.command(
            "zpopmin", -2, .takes, "key [count]",
            "remove and return the members with the lowest scores", run: pop(lowest: true)),
        sortedSet.command(
            "zpopmax", -2, .takes, "key [count]",
            "remove and return the members with the highest scores", run: pop(lowest: false)),
        sortedSet.command(
            "bzpopmin", -3, .takes, keys: .through(-2), "key [key ...] timeout",
            "pop the lowest member of the first sorted set that has one, or wait for one",
            timeout: Blocking.timeoutLast, run: blockingPop(lowest: true)),
        sortedSet.command(
            "bzpopmax", -3, .takes, keys: .through(-2), "key [key ...] timeout",
            "pop the highest member of the first sorted set that has one, or wait for one",
            timeout: Blocking.timeoutLast, run: blockingPop(lowest: false)),
        sortedSet.command(
            "zmpop", -4, .takes, keys: .counted(at: 1), manyForm,
            "pop members from the first sorted set that has any", run: popMany(blocks: false)),
        sortedSet.command(
            "bzmpop", -5, .takes, keys: .counted(at: 2), "timeout \(manyForm)",
            "like ZMPOP, but waits for a member", timeout: Blocking.timeoutFirst,
            run: popMany(blocks: true)),
    ]

    private static func pop(lowest: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            guard command.count <= 3 else { throw .syntax }
            let wanted = try command.popCount()
            let set = try StoredSortedSet(command.bytes(1), in: evaluation.store)
            let count = min(wanted ?? 1, set.count)
            let nests = wanted != nil && evaluation.reply.version == .three
            evaluation.reply.array(count: nests ? count : 2 * count)
            try pop(count, from: set, lowest: lowest, nests: nests, into: evaluation)
        }
    }

    private static func blockingPop(lowest: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            _ = try Blocking.timeoutLast(command)
            let keys = 1..<command.count - 1
            guard let (key, set) = try firstSet(keys, command, evaluation) else {
                return evaluation.block(on: keys, of: command, for: .sortedSet)
            }
            evaluation.reply.array(count: 3)
            evaluation.reply.bulk(key)
            try pop(1, from: set, lowest: lowest, nests: false, into: evaluation)
        }
    }

    private static func popMany(blocks: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let request = try MultiPop(command, at: blocks ? 2 : 1, start: "MIN", end: "MAX")
            if blocks { _ = try Blocking.timeoutFirst(command) }
            guard let (key, set) = try firstSet(request.keys, command, evaluation) else {
                return blocks
                    ? evaluation.block(on: request.keys, of: command, for: .sortedSet)
                    : evaluation.reply.nullArray()
            }
            let count = min(request.count, set.count)
            evaluation.reply.array(count: 2)
            evaluation.reply.bulk(key)
            evaluation.reply.array(count: count)
            try pop(count, from: set, lowest: request.isFromStart, nests: true, into: evaluation)
        }
    }

    private static func firstSet(
        _ keys: Range<Int>, _ command: ParsedCommand, _ evaluation: Evaluation
    )
        throws(DatabaseError) -> (key: Bytes, set: StoredSortedSet)?
    {
        if try evaluation.staysBlocked(on: keys, of: command, for: .sortedSet) { return nil }
        for position in keys {
            let key = command.bytes(position)
            let set = try StoredSortedSet(key, in: evaluation.store)
            if set.count > 0 { return (key, set) }
        }
        return nil
    }

    /// Removes the `count` members with the lowest or highest scores, writes them to the reply with their scores, and
    /// saves the set. With `nests`, each member and its score form an array.
    private static func pop(
        _ count: Int, from set: StoredSortedSet, lowest: Bool, nests: Bool,
        into evaluation: Evaluation
    ) throws(DatabaseError) {
        let ranks = (0..<set.count).end(count, atStart: lowest)
        let elements = set.elements(ranks, reversed: !lowest)
        while let element = try elements.next() {
            if nests { evaluation.reply.array(count: 2) }
            try evaluation.write(element.member)
            evaluation.write(element.score)
        }
        try set.remove(ranks: ranks)
        try set.save()
    }
}
