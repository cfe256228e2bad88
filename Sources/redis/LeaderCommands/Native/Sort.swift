// SORT and SORT_RO, without patterns that read other keys.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import SecurityCore
import ValueCore

struct Sort {
    private static let generic = CommandFamily(.generic)
    private static let syntax = "key [BY nosort] [LIMIT offset count] [GET #] [ASC|DESC] [ALPHA]"

    static let commands: [LeaderCommand] = [
        generic.command(
            "sort", -2, .pair(.read, .write),
            keys: .found(first: 1) { command in
                (try? Sort(command, mayStore: true))?.destination.map { [1, $0] } ?? [1]
            },
            "\(syntax) [STORE destination]",
            "return or store the sorted elements of a list, set or sorted set",
            run: body(mayStore: true)),
        generic.command(
            "sort_ro", -2, .reads, syntax, "like SORT, without STORE", run: body(mayStore: false)),
    ]

    private var isDescending = false
    private var isAlphabetic = false
    private var keepsOrder = false
    private var offset = 0
    /// The most elements to return; negative for no limit.
    private var limit = -1
    /// The number of `GET #` options, each of which returns every element once.
    private var getCount = 0
    private var destination: Int?

    private static func body(mayStore: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            try Sort(command, mayStore: mayStore).run(command, evaluation)
        }
    }

    private init(_ command: ParsedCommand, mayStore: Bool) throws(DatabaseError) {
        var index = 2
        while index < command.count {
            let following = command.count - index - 1
            if command.argument(index, is: "ASC") || command.argument(index, is: "DESC") {
                isDescending = command.argument(index, is: "DESC")
            } else if command.argument(index, is: "ALPHA") {
                isAlphabetic = true
            } else if following >= 2, command.argument(index, is: "LIMIT") {
                (offset, limit) = (max(0, try command.int(index + 1)), try command.int(index + 2))
                index += 2
            } else if following >= 1, mayStore, command.argument(index, is: "STORE") {
                index += 1
                destination = index
            } else if following >= 1, command.argument(index, is: "BY") {
                index += 1
                // In Redis, any pattern without an asterisk means "nosort".
                guard !command[index].contains(UInt8(ascii: "*")) else {
                    throw .invalid("SORT does not support BY with a key pattern, only BY nosort")
                }
                keepsOrder = true
            } else if following >= 1, command.argument(index, is: "GET") {
                index += 1
                guard command.argument(index, is: "#") else {
                    throw .invalid("SORT does not support GET with a key pattern, only GET #")
                }
                getCount += 1
            } else {
                throw .syntax
            }
            index += 1
        }
    }

    private func run(_ command: ParsedCommand, _ evaluation: Evaluation) throws(DatabaseError) {
        var elements = try ascending(command.bytes(1), in: evaluation.store)
        if isDescending { elements.reverse() }
        let selected = elements.dropFirst(offset).prefix(limit < 0 ? .max : limit)
        let copies = max(1, getCount)
        guard let destination else {
            evaluation.reply.array(count: selected.count * copies)
            for element in selected {
                for _ in 0..<copies { try evaluation.write(element) }
            }
            return
        }
        let list = try StoredList(replacing: command.bytes(destination), in: evaluation.store)
        for element in selected {
            for _ in 0..<copies {
                try list.insert(element, at: list.count)
            }
        }
        try list.save()
        evaluation.write(list.count)
    }

    private func ascending(_ key: Bytes, in store: any RecordStore) throws(DatabaseError)
        -> [ByteSlice]
    {
        guard let value = try store.value(of: key) else { return [] }
        let source: Elements<ByteSlice> =
            switch try CollectionContents(value, key: key, in: store) {
            case .list(let elements), .set(let elements): elements
            case .sortedSet(let elements): elements.map { $0.member }
            case .hash, .stream, nil: throw .wrongKind
            }
        let elements = try source.all()
        if keepsOrder, value.kind != .set { return elements }
        if keepsOrder || isAlphabetic { return elements.sorted { $0.sorts(before: $1) } }
        let scored = try elements.map { (element) throws(DatabaseError) in
            guard let score = Score(bound: element) else {
                throw .invalid("One or more scores can't be converted into double")
            }
            return ScoredMember(element, score)
        }
        return scored.sorted().map(\.member)
    }
}
