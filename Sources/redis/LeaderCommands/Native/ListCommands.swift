// Commands on lists, except those that pop.

import CollectionCore
import KVBase
import RESP
import RedisCommands

enum ListCommands {
    private static let list = CommandFamily(.list)
    private static let pushForm = "key element [element ...]"

    static let all: [LeaderCommand] = [
        list.command(
            "lpush", -3, .writes, pushForm, "prepend elements to a list; returns its length",
            run: push(atStart: true, creates: true)),
        list.command(
            "rpush", -3, .writes, pushForm, "append elements to a list; returns its length",
            run: push(atStart: false, creates: true)),
        list.command(
            "lpushx", -3, .writes, pushForm, "prepend elements to a list, only if it exists",
            run: push(atStart: true, creates: false)),
        list.command(
            "rpushx", -3, .writes, pushForm, "append elements to a list, only if it exists",
            run: push(atStart: false, creates: false)),
        list.command("llen", 2, .reads, "key", "return the length of a list", run: length),
        list.command(
            "lindex", 3, .reads, "key index", "return the element at an index, or nil", run: index),
        list.command(
            "lrange", 4, .reads, "key start stop", "return the elements in a range of indexes",
            run: range),
        list.command(
            "lpos", -3, .reads, "key element [RANK rank] [COUNT count] [MAXLEN length]",
            "return the indexes of matching elements", run: positions),
        list.command(
            "lset", 4, .writes, "key index element", "replace the element at an index", run: set),
        list.command(
            "linsert", 5, .writes, "key BEFORE|AFTER pivot element",
            "insert an element next to another one", run: insert),
        list.command(
            "lrem", 4, .writes, "key count element",
            "remove matching elements; a negative count starts at the end, and 0 removes all",
            run: remove),
        list.command(
            "ltrim", 4, .writes, "key start stop", "remove the elements outside a range of indexes",
            run: trim),
    ]

    private static func push(atStart: Bool, creates: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let list = try StoredList(command.bytes(1), in: evaluation.store)
            guard creates || list.count > 0 else { return evaluation.write(0) }
            for position in 2..<command.count {
                try list.insert(command.slice(position), at: atStart ? 0 : list.count)
            }
            try list.save()
            evaluation.write(list.count)
        }
    }

    private static func length(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        evaluation.write(try StoredList(command.bytes(1), in: evaluation.store).count)
    }

    private static func index(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let list = try StoredList(command.bytes(1), in: evaluation.store)
        guard list.count > 0, let position = position(try command.int(2), in: list) else {
            return evaluation.reply.null()
        }
        try evaluation.write(list.element(at: position))
    }

    private static func range(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let (first, last) = (try command.int(2), try command.int(3))
        let list = try StoredList(command.bytes(1), in: evaluation.store)
        let range = Range(first: first, last: last, among: list.count)
        try evaluation.write(range.count, of: list.elements(range))
    }

    private static func positions(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        var (rank, lengthMax) = (1, 0)
        var wanted: Int?
        for index in stride(from: 3, to: command.count, by: 2) {
            guard index + 1 < command.count else { throw .syntax }
            if command.argument(index, is: "RANK") {
                rank = try command.symmetricInt(index + 1)
                guard rank != 0 else {
                    throw .invalid(
                        "RANK can't be zero: use 1 to start from the first match, 2 from the second"
                            + " ... or use negative to start from the end of the list")
                }
            } else if command.argument(index, is: "COUNT") {
                wanted = try command.int(index + 1, atLeast: 0, or: "COUNT can't be negative")
            } else if command.argument(index, is: "MAXLEN") {
                lengthMax = try command.int(index + 1, atLeast: 0, or: "MAXLEN can't be negative")
            } else {
                throw .syntax
            }
        }
        let found = try matches(
            of: command.slice(2), in: StoredList(command.bytes(1), in: evaluation.store),
            fromStart: rank > 0, skipping: abs(rank) - 1, limit: wanted == 0 ? .max : wanted ?? 1,
            lengthMax: lengthMax == 0 ? .max : lengthMax)
        if wanted != nil {
            evaluation.reply.array(count: found.count)
        } else if found.isEmpty {
            evaluation.reply.null()
        }
        for position in found {
            evaluation.write(position)
            try evaluation.checkReplySize()
        }
    }

    private static func set(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let list = try StoredList(command.bytes(1), in: evaluation.store)
        guard list.count > 0 else { throw .noSuchKey }
        guard let position = position(try command.int(2), in: list) else {
            throw .invalid("index out of range")
        }
        try list.replace(at: position, with: command.slice(3))
        try list.save()
        evaluation.reply.ok()
    }

    private static func insert(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let isAfter = command.argument(2, is: "AFTER")
        guard isAfter || command.argument(2, is: "BEFORE") else { throw .syntax }
        let list = try StoredList(command.bytes(1), in: evaluation.store)
        guard let pivot = try matches(of: command.slice(3), in: list, limit: 1).first else {
            return evaluation.write(list.count == 0 ? 0 : -1)
        }
        try list.insert(command.slice(4), at: isAfter ? pivot + 1 : pivot)
        try list.save()
        evaluation.write(list.count)
    }

    private static func remove(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let count = try command.int(2)
        let list = try StoredList(command.bytes(1), in: evaluation.store)
        var found = try matches(
            of: command.slice(3), in: list, fromStart: count >= 0,
            limit: count == 0 ? .max : Int(clamping: count.magnitude))
        evaluation.write(found.count)
        if count < 0 { found.reverse() }
        // Remove from the end, so that the other positions stay valid. Adjacent matches are removed together.
        while let last = found.popLast() {
            var first = last
            while found.last == first - 1 { first = found.removeLast() }
            try list.remove(first..<last + 1)
        }
        try list.save()
    }

    private static func trim(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let (first, last) = (try command.int(2), try command.int(3))
        let list = try StoredList(command.bytes(1), in: evaluation.store)
        try list.keepOnly(Range(first: first, last: last, among: list.count))
        try list.save()
        evaluation.reply.ok()
    }

    private static func position(_ index: Int, in list: StoredList) -> Int? {
        let position = index < 0 ? list.count + index : index
        return (0..<list.count).contains(position) ? position : nil
    }

    /// Returns up to `limit` positions of `element` in the list, in search order. It omits the first `skipping`
    /// matches, and examines at most `lengthMax` elements.
    private static func matches(
        of element: ByteSlice, in list: StoredList, fromStart: Bool = true, skipping: Int = 0,
        limit: Int, lengthMax: Int = .max
    ) throws(DatabaseError) -> [Int] {
        let elements = list.elements(
            (0..<list.count).end(lengthMax, atStart: fromStart), reversed: !fromStart)
        var found: [Int] = []
        var (position, skipped) = (fromStart ? 0 : list.count - 1, 0)
        while found.count < limit, let candidate = try elements.next() {
            if candidate == element {
                if skipped < skipping { skipped += 1 } else { found.append(position) }
            }
            position += fromStart ? 1 : -1
        }
        return found
    }
}
