/// A cell has the elements in order. Each is unique, so a reply identifies its push.
enum Lists: CollectionType {
    enum End: String, CaseIterable {
        case left = "LEFT"
        case right = "RIGHT"

        var initial: String { self == .left ? "L" : "R" }

        func push(_ element: String, onto items: inout [String]) {
            items.insert(element, at: self == .left ? 0 : items.count)
        }

        func pop(from items: inout [String]) -> String? {
            self == .left && !items.isEmpty ? items.removeFirst() : items.popLast()
        }
    }

    static let name = "list"

    static func draw(_ target: Target) -> Command? {
        let (mix, key) = (target.mix, target.key)
        let end = mix.any(End.allCases)
        // A fixed share of pushes gives lists pages, whatever the weights.
        if mix.oneIn(3) { return push(key, end, (0..<mix.number(1...6)).map { _ in mix.name() }) }
        return mix.command([
            "LPOP": { pop(key, end) },
            "LPOP count": { pop(key, end, count: mix.number(1...5)) },
            "BLPOP": { pop(target.someKeys(), end, waiting: mix.any([2, 20, 200])) },
            "LRANGE": {
                mix.oneIn(2) ? getAll(key) : get(key, mix.number(-8...4), mix.number(-4...8))
            },
            "LLEN": { read("LLEN", key) { .integer($0.count) } },
            "LSET": { set(key, at: mix.number(-4...4), mix.name()) },
            "LTRIM": { trim(key, mix.any([0, 1, 3, -6]), mix.any([-1, -2, -4, 8])) },
            "LMOVE": { move(key, end, to: target.someKeys()[0], mix.any(End.allCases)) },
        ])
    }

    static func getAll(_ key: Key) -> Command { get(key, 0, -1) }

    static func push(_ key: Key, _ end: End, _ elements: [String]) -> Command {
        write("\(end.initial)PUSH", key, elements.map(Elements.text)) { items in
            for element in elements { end.push(element, onto: &items) }
            return .integer(items.count)
        }
    }

    static func pop(_ key: Key, _ end: End) -> Command {
        write("\(end.initial)POP", key) { Elements.reply(end.pop(from: &$0)) }
    }

    /// A timeout counts as a read of empty lists at some time during the wait.
    static func pop(_ keys: [Key], _ end: End, waiting milliseconds: Int) -> Command {
        let words = ["B\(end.initial)POP"] + keys.map(\.name) + ["\(Double(milliseconds) / 1_000)"]
        return Command(words: words, keys: keys, isWrite: true) { store, _ in
            guard let key = keys.first(where: { store[$0].exists }) else { return .null }
            let element = pop(key, end).model(&store, nil)
            return element == .wrongType ? element : .array([.bulk(key.name), element])
        }
    }

    static func trim(_ key: Key, _ start: Int, _ stop: Int) -> Command {
        let command = write("LTRIM", key, ["\(start)", "\(stop)"]) { items in
            items = Array(items[Elements.range(start, stop, count: items.count)])
            return .ok
        }
        // Redis counts it as a change even if it removes nothing.
        return command.with(\.model) { store, observed in
            if store[key].type == name { store.allowConflict(on: key) }
            return command.model(&store, observed)
        }
    }

    static func move(_ source: Key, _ from: End, to target: Key, _ to: End) -> Command {
        let words = ["LMOVE", source.name, target.name, from.rawValue, to.rawValue]
        return Command.write(words, source) { store, _ in
            var rest = store[source].items
            guard let element = from.pop(from: &rest) else { return .null }
            guard store[target].accepts(name) else { return .wrongType }
            // A list that is rotated keeps its TTL, even if it has only one element.
            var items = source == target ? rest : store[target].items
            to.push(element, onto: &items)
            if source != target { store.write(source, type: name, rest, .unchanged) }
            store.write(target, type: name, items, .unchanged)
            return Elements.reply(element)
        }.requiring(type: name).with(\.keys, [source, target])
    }

    private static func get(_ key: Key, _ start: Int, _ stop: Int) -> Command {
        read("LRANGE", key, ["\(start)", "\(stop)"]) {
            Elements.reply(all: $0[Elements.range(start, stop, count: $0.count)])
        }
    }

    private static func pop(_ key: Key, _ end: End, count: Int) -> Command {
        write("\(end.initial)POP", key, ["\(count)"]) { items in
            guard !items.isEmpty else { return .null }
            return Elements.reply(all: (0..<count).compactMap { _ in end.pop(from: &items) })
        }
    }

    private static func set(_ key: Key, at index: Int, _ element: String) -> Command {
        write("LSET", key, ["\(index)", Elements.text(element)]) { items in
            let position = index < 0 ? items.count + index : index
            guard items.indices.contains(position) else { return .error(code: "ERR") }
            items[position] = element
            return .ok
        }
    }
}
