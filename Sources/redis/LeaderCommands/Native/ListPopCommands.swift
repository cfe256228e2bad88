// Commands that take elements from the ends of lists.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

enum ListPopCommands {
    private static let list = CommandFamily(.list)
    private static let moveForm = "source destination LEFT|RIGHT LEFT|RIGHT"
    private static let manyForm = "numkeys key [key ...] LEFT|RIGHT [COUNT count]"

    static let all: [LeaderCommand] = [
        list.command(
            "lpop", -2, .takes, "key [count]", "remove and return the first elements of a list",
            run: pop("lpop", atStart: true)),
        list.command(
            "rpop", -2, .takes, "key [count]", "remove and return the last elements of a list",
            run: pop("rpop", atStart: false)),
        list.command(
            "blpop", -3, .takes, keys: .through(-2), "key [key ...] timeout",
            "pop the first element of the first list that has one, or wait for one",
            timeout: Blocking.timeoutLast, run: blockingPop(atStart: true)),
        list.command(
            "brpop", -3, .takes, keys: .through(-2), "key [key ...] timeout",
            "pop the last element of the first list that has one, or wait for one",
            timeout: Blocking.timeoutLast, run: blockingPop(atStart: false)),
        list.command(
            "lmpop", -4, .takes, keys: .counted(at: 1), manyForm,
            "pop elements from the first list that has any", run: popMany(blocks: false)),
        list.command(
            "blmpop", -5, .takes, keys: .counted(at: 2), "timeout \(manyForm)",
            "like LMPOP, but waits for an element", timeout: Blocking.timeoutFirst,
            run: popMany(blocks: true)),
        list.command(
            "lmove", 5, .moves, keys: .through(2), moveForm,
            "move an element from one list to another, and return it",
            run: move(namesEnds: true, blocks: false)),
        list.command(
            "blmove", 6, .moves, keys: .through(2), "\(moveForm) timeout",
            "like LMOVE, but waits for an element", timeout: Blocking.timeoutLast,
            run: move(namesEnds: true, blocks: true)),
        list.command(
            "rpoplpush", 3, .moves, keys: .through(2), "source destination",
            "move the last element of a list to the start of another, and return it",
            run: move(namesEnds: false, blocks: false)),
        list.command(
            "brpoplpush", 4, .moves, keys: .through(2), "source destination timeout",
            "like RPOPLPUSH, but waits for an element", timeout: Blocking.timeoutLast,
            run: move(namesEnds: false, blocks: true)),
    ]

    private static func pop(_ name: String, atStart: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            guard command.count <= 3 else { throw .wrongArity(name) }
            let count = try command.popCount()
            let list = try StoredList(command.bytes(1), in: evaluation.store)
            guard list.count > 0 else {
                return count == nil ? evaluation.reply.null() : evaluation.reply.nullArray()
            }
            if let count {
                try pop(count, from: list, atStart: atStart, into: evaluation)
            } else {
                try evaluation.write(take(from: list, atStart: atStart))
            }
            try list.save()
        }
    }

    private static func blockingPop(atStart: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            _ = try Blocking.timeoutLast(command)
            let keys = 1..<command.count - 1
            guard let list = try announceFirstList(keys, command, evaluation) else {
                return evaluation.block(on: keys, of: command, for: .list)
            }
            try evaluation.write(take(from: list, atStart: atStart))
            try list.save()
        }
    }

    private static func popMany(blocks: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let request = try MultiPop(command, at: blocks ? 2 : 1, start: "LEFT", end: "RIGHT")
            if blocks { _ = try Blocking.timeoutFirst(command) }
            guard let list = try announceFirstList(request.keys, command, evaluation) else {
                return blocks
                    ? evaluation.block(on: request.keys, of: command, for: .list)
                    : evaluation.reply.nullArray()
            }
            try pop(request.count, from: list, atStart: request.isFromStart, into: evaluation)
            try list.save()
        }
    }

    private static func move(namesEnds: Bool, blocks: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let fromStart = namesEnds ? try isLeft(command, 3) : false
            let toStart = namesEnds ? try isLeft(command, 4) : true
            if blocks { _ = try Blocking.timeoutLast(command) }
            if try evaluation.staysBlocked(on: 1..<2, of: command, for: .list) {
                return evaluation.block(on: 1..<2, of: command, for: .list)
            }
            let source = try StoredList(command.bytes(1), in: evaluation.store)
            guard source.count > 0 else {
                return blocks
                    ? evaluation.block(on: 1..<2, of: command, for: .list) : evaluation.reply.null()
            }
            let isRotation = compareBytes(command[1], command[2]) == 0
            let destination =
                isRotation ? source : try StoredList(command.bytes(2), in: evaluation.store)
            let element = try take(from: source, atStart: fromStart)
            try destination.insert(element, at: toStart ? 0 : destination.count)
            try source.save()
            if !isRotation { try destination.save() }
            try evaluation.write(element)
        }
    }

    private static func isLeft(_ command: ParsedCommand, _ position: Int) throws(DatabaseError)
        -> Bool
    {
        if command.argument(position, is: "LEFT") { return true }
        guard command.argument(position, is: "RIGHT") else { throw .syntax }
        return false
    }

    /// Returns the first nonempty list among the keys at the argument positions `keys`, and begins a two-element reply
    /// with that key. Returns nil, and writes nothing, if there is none.
    private static func announceFirstList(
        _ keys: Range<Int>, _ command: ParsedCommand, _ evaluation: Evaluation
    ) throws(DatabaseError) -> StoredList? {
        if try evaluation.staysBlocked(on: keys, of: command, for: .list) { return nil }
        for position in keys {
            let list = try StoredList(command.bytes(position), in: evaluation.store)
            guard list.count > 0 else { continue }
            evaluation.reply.array(count: 2)
            evaluation.reply.bulk(command[position])
            return list
        }
        return nil
    }

    private static func take(from list: StoredList, atStart: Bool) throws(DatabaseError)
        -> ByteSlice
    {
        let position = atStart ? 0 : list.count - 1
        // A slice of the page would make the removal copy the page.
        let element = Bytes(try list.element(at: position))
        try list.remove(position..<position + 1)
        return element[...]
    }

    private static func pop(
        _ count: Int, from list: StoredList, atStart: Bool, into evaluation: Evaluation
    ) throws(DatabaseError) {
        let range = (0..<list.count).end(count, atStart: atStart)
        try evaluation.write(range.count, of: list.elements(range, reversed: !atStart))
        try list.remove(range)
    }
}
