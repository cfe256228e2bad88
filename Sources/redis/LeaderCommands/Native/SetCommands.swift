// Commands on the members of one set, and SMOVE.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

enum SetCommands {
    private static let set = CommandFamily(.set)
    private static let membersForm = "key member [member ...]"

    static let all: [LeaderCommand] = [
        set.command(
            "sadd", -3, .writes, membersForm, "add members to a set; returns how many are new",
            run: change(adds: true)),
        set.command(
            "srem", -3, .writes, membersForm, "remove members from a set; returns how many existed",
            run: change(adds: false)),
        set.command("scard", 2, .reads, "key", "return the number of members of a set", run: count),
        set.command(
            "sismember", 3, .reads, "key member", "return 1 if a set has the member, otherwise 0",
            run: contains(isArray: false)),
        set.command(
            "smismember", -3, .reads, membersForm, "like SISMEMBER, for several members",
            run: contains(isArray: true)),
        set.command(
            "smembers", 2, .reads, "key", "return all members of a set, sorted", run: members),
        set.command(
            "smove", 4, .moves, keys: .through(2), "source destination member",
            "move a member from one set to another", run: move),
        set.command(
            "spop", -2, .takes, "key [count]", "remove and return random members", run: pop),
        set.command(
            "srandmember", -2, .reads, "key [count]",
            "return random members; a negative count allows repeats", run: draw),
        set.command(
            "sscan", -3, .reads, "key cursor [MATCH pattern] [COUNT n]",
            "iterate over a set; returns one page of members and the next cursor", run: scan),
    ]

    /// Sorts set members numerically if all are integers, which is how Redis returns small sets, and otherwise by their
    /// bytes.
    static func sorted(_ members: [ByteSlice]) -> [ByteSlice] {
        var numbered: [(number: Int64, member: ByteSlice)] = []
        for member in members {
            guard let number = member.withUnsafeBytes({ Int64(canonical: $0) }) else {
                return members.sorted { $0.sorts(before: $1) }
            }
            numbered.append((number, member))
        }
        return numbered.sorted { $0.number < $1.number }.map(\.member)
    }

    static func write(_ members: [ByteSlice], into evaluation: Evaluation) throws(DatabaseError) {
        try Evaluation.checkReply(elements: members.count)
        evaluation.reply.set(count: members.count)
        for member in sorted(members) { try evaluation.write(member) }
    }

    private static func change(adds: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let set = try StoredSet(command.bytes(1), in: evaluation.store)
            let before = set.count
            for position in 2..<command.count {
                let member = command.slice(position)
                if adds { try set.insert(member) } else { try set.remove(member) }
            }
            try set.save()
            evaluation.write(abs(set.count - before))
        }
    }

    private static func count(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        evaluation.write(try StoredSet(command.bytes(1), in: evaluation.store).count)
    }

    private static func contains(isArray: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let set = try StoredSet(command.bytes(1), in: evaluation.store)
            if isArray { evaluation.reply.array(count: command.count - 2) }
            for position in 2..<command.count {
                evaluation.write(try set.contains(command.slice(position)))
            }
        }
    }

    private static func members(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let set = try StoredSet(command.bytes(1), in: evaluation.store)
        try Evaluation.checkReply(elements: set.count)
        try write(set.members().all(), into: evaluation)
    }

    private static func move(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let source = try StoredSet(command.bytes(1), in: evaluation.store)
        guard source.count > 0 else { return evaluation.write(false) }
        let member = command.slice(3)
        guard compareBytes(command[1], command[2]) != 0 else {
            return evaluation.write(try source.contains(member))
        }
        let destination = try StoredSet(command.bytes(2), in: evaluation.store)
        guard try source.remove(member) else { return evaluation.write(false) }
        try destination.insert(member)
        try source.save()
        try destination.save()
        evaluation.write(true)
    }

    private static func pop(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        guard command.count <= 3 else { throw .syntax }
        let wanted = try command.popCount()
        let set = try StoredSet(command.bytes(1), in: evaluation.store)
        let count = min(wanted ?? 1, set.count)
        if wanted != nil {
            try Evaluation.checkReply(elements: count)
            evaluation.reply.set(count: count)
        } else if count == 0 {
            evaluation.reply.null()
        }
        for _ in 0..<count {
            guard let member = try set.draws(repeats: true).next() else { break }
            try evaluation.write(member)
            try set.remove(member)
        }
        try set.save()
    }

    private static func draw(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        guard command.count <= 3 else { throw .syntax }
        let wanted = command.count == 3 ? try command.symmetricInt(2) : nil
        let set = try StoredSet(command.bytes(1), in: evaluation.store)
        guard let wanted else { return try evaluation.write(set.draws(repeats: true).next()) }
        let draw = try DrawCount(wanted, among: set.count)
        try evaluation.write(draw.count, of: set.draws(repeats: draw.repeats))
    }

    private static func scan(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let cursor = try command.scanCursor(2)
        let set = try StoredSet(command.bytes(1), in: evaluation.store)
        let options = try ScanOptions(ofMembers: command)
        let page = try set.scan(from: cursor, count: options.count)
        evaluation.reply.array(count: 2)
        evaluation.reply.bulk(String(page.cursor))
        try evaluation.write(array: sorted(page.elements.filter { options.matches(Bytes($0)) }))
    }
}
