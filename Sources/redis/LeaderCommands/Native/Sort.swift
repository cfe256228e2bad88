// SORT and SORT_RO, without patterns that read other keys.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import SecurityCore
import ValueCore

struct Sort {
    private static let generic = CommandFamily(.generic)
    private static let form = "key [BY nosort] [LIMIT offset count] [GET #] [ASC|DESC] [ALPHA]"

    static let commands: [LeaderCommand] = [
        generic.command(
            "sort", -2, .pair(.read, .write),
            keys: .found(first: 1) { command in
                (try? Sort(command, mayStore: true))?.destination.map { [1, $0] } ?? [1]
            },
            "\(form) [STORE destination]",
            "return or store the sorted elements of a list, set or sorted set",
            run: body(mayStore: true)),
        generic.command(
            "sort_ro", -2, .reads, form, "like SORT, without STORE", run: body(mayStore: false)),
    ]

    private var isDescending = false
    private var isAlphabetic = false
    private var keepsOrder = false
    private var offset = 0
    /// Negative for no limit.
    private var limit = -1
    /// The number of `GET #`.
    private var getCount = 0
    private var destination: Int?

    private static func body(mayStore: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            try Sort(command, mayStore: mayStore).run(command, evaluation)
        }
    }

    private init(_ command: ParsedCommand, mayStore: Bool) throws(DatabaseError) {
        var place = 2
        while place < command.count {
            let following = command.count - place - 1
            if command.argument(place, is: "ASC") || command.argument(place, is: "DESC") {
                isDescending = command.argument(place, is: "DESC")
            } else if command.argument(place, is: "ALPHA") {
                isAlphabetic = true
            } else if following >= 2, command.argument(place, is: "LIMIT") {
                (offset, limit) = (max(0, try command.int(place + 1)), try command.int(place + 2))
                place += 2
            } else if following >= 1, mayStore, command.argument(place, is: "STORE") {
                place += 1
                destination = place
            } else if following >= 1, command.argument(place, is: "BY") {
                place += 1
                // In Redis, any pattern without an asterisk means "nosort".
                guard !command[place].contains(UInt8(ascii: "*")) else {
                    throw .invalid("SORT does not support BY with a key pattern, only BY nosort")
                }
                keepsOrder = true
            } else if following >= 1, command.argument(place, is: "GET") {
                place += 1
                guard command.argument(place, is: "#") else {
                    throw .invalid("SORT does not support GET with a key pattern, only GET #")
                }
                getCount += 1
            } else {
                throw .syntax
            }
            place += 1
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
                try evaluation.store.charge(element.count)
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
        var elements: [ByteSlice] = []
        while let element = try source.next() {
            try store.charge(WorkCost.sorting)
            elements.append(element)
        }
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
