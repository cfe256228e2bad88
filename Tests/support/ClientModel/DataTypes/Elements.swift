/// Elements of lists, sets and sorted sets. Cells hold short names, which keeps the search cheap. Clients send them with
/// padding, so that a few fill a page.
enum Elements {
    /// Few enough that commands often meet the same member. The names sort like their texts.
    static let members = (10..<34).map { "m\($0)" }

    static func text(_ name: String) -> String {
        let length = name.utf8.reduce(0) { $0 + Int($1) } % 5 * 150
        return name + String(repeating: ".", count: length)
    }

    static func reply(_ name: String?) -> Reply { .value(name.map(text)) }
    static func reply(all names: some Sequence<String>) -> Reply { .array(names.map(reply)) }

    static func someMembers(_ mix: Mix) -> [String] {
        Array(mix.some(members).prefix(mix.number(1...8)))
    }

    /// The positions from `start` to `stop`, which count from the end if they are negative.
    static func range(_ start: Int, _ stop: Int, count: Int) -> Range<Int> {
        let lower = max(0, start < 0 ? count + start : start)
        let upper = min(count, (stop < 0 ? count + stop : stop) + 1)
        return lower < upper ? lower..<upper : 0..<0
    }
}

/// A type whose commands work on the items of one cell.
protocol CollectionType: DataType {
    /// As `TYPE` reports it.
    static var name: String { get }
}

extension CollectionType {
    static func read(
        _ command: String, _ key: Key, _ arguments: [String] = [],
        _ body: @escaping ([String]) -> Reply
    ) -> Command {
        Command.read([command, key.name] + arguments, key) { store, _ in body(store[key].items) }
            .requiring(type: name)
    }

    /// Only a change of the items aborts transactions that watch the key.
    static func write(
        _ command: String, _ key: Key, _ arguments: [String] = [],
        _ body: @escaping (inout [String]) -> Reply
    ) -> Command {
        Command.write([command, key.name] + arguments, key) { [name] store, _ in
            var items = store[key].items
            let reply = body(&items)
            if items != store[key].items { store.write(key, type: name, items, .unchanged) }
            return reply
        }.requiring(type: name)
    }
}
