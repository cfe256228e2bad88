/// A stream with at most one consumer group. XADD numbers the entries `1-0`, `1-1` and so on, and each has a unique
/// value, so a reply shows an entry that is lost or delivered twice.
enum Streams: CollectionType {
    private struct State {
        /// The number of entries ever added, which is the number of the next one.
        var added = 0
        var entries: [Int: String] = [:]
        /// The least number that the group has not delivered; nil if there is no group.
        var undelivered: Int?
        /// The consumer of each pending entry.
        var pending: [Int: String] = [:]

        init(_ items: [String]) {
            for words in items.map({ $0.split(separator: " ").map(String.init) }) {
                let number = Int(words[1])!
                switch words[0] {
                case "added": added = number
                case "group": undelivered = number
                case "entry": entries[number] = words[2]
                default: pending[number] = words[2]
                }
            }
        }

        /// Never empty, because a stream exists even without entries.
        var items: [String] {
            ["added \(added)"] + (undelivered.map { ["group \($0)"] } ?? [])
                + entries.keys.sorted().map { "entry \($0) \(entries[$0]!)" }
                + pending.keys.sorted().map { "pending \($0) \(pending[$0]!)" }
        }

        func reply(_ numbers: some Sequence<Int>) -> Reply {
            .array(
                numbers.map { number in
                    let fields = entries[number].map {
                        Reply.array([.bulk("f"), Elements.reply($0)])
                    }
                    return .array([.bulk(id(number)), fields ?? .null])
                })
        }
    }

    static let name = "stream"

    private static let group = "g"
    private static let consumers = ["ann", "bob", "eve"]
    private static let noGroup = Reply.error(code: "NOGROUP")

    static func draw(_ target: Target) -> Command? {
        let (mix, key) = (target.mix, target.key)
        let (consumer, count) = (mix.any(consumers), mix.number(1...4))
        // Fixed shares give streams pages and a group, whatever the weights.
        if mix.oneIn(3) { return add(key, mix.name()) }
        if mix.oneIn(6) { return createGroup(key) }
        return mix.command([
            "XREADGROUP": { deliver(key, to: consumer, count: count, waiting: nil) },
            "XREADGROUP BLOCK": {
                deliver(key, to: consumer, count: count, waiting: mix.any([2, 20, 200]))
            },
            "XREADGROUP history": { redeliver(key, to: consumer) },
            "XACK": { acknowledge(key, (0..<count).map { _ in mix.number(0...15) }) },
            "XAUTOCLAIM": { claim(key, for: consumer, count: count) },
            "XPENDING": { getPending(key) },
            "XRANGE": { getAll(key) },
            "XTRIM": { trim(key, to: mix.number(2...12)) },
            "XGROUP DELCONSUMER": { mix.oneIn(4) ? destroyGroup(key) : remove(consumer, key) },
        ])
    }

    static func getAll(_ key: Key) -> Command {
        read("XRANGE", key, ["-", "+"]) {
            let state = State($0)
            return state.reply(state.entries.keys.sorted())
        }
    }

    static func getPending(_ key: Key) -> Command {
        read("XPENDING", key, [group]) { items in
            let state = State(items)
            guard state.undelivered != nil else { return noGroup }
            guard let first = state.pending.keys.min(), let last = state.pending.keys.max() else {
                return .array([.integer(0), .null, .null, .null])
            }
            let counts = consumers.filter(state.pending.values.contains).map { consumer in
                Reply.array([
                    .bulk(consumer), .bulk("\(state.pending.values.count { $0 == consumer })"),
                ])
            }
            return .array([
                .integer(state.pending.count), .bulk(id(first)), .bulk(id(last)), .array(counts),
            ])
        }
    }

    /// Whether the key is a stream with a consumer group.
    static func hasGroup(_ key: Key, in store: Store) -> Bool {
        store[key].type == name && State(store[key].items).undelivered != nil
    }

    private static func id(_ number: Int) -> String { "1-\(number)" }

    private static func add(_ key: Key, _ value: String) -> Command {
        change(["XADD", key.name, "1-*", "f", Elements.text(value)], key) { state, _ in
            state.entries[state.added] = value
            state.added += 1
            return .bulk(id(state.added - 1))
        }
    }

    private static func trim(_ key: Key, to length: Int) -> Command {
        change(["XTRIM", key.name, "MAXLEN", "\(length)"], key) { state, _ in
            let removed = state.entries.keys.sorted().dropLast(length)
            for number in removed { state.entries[number] = nil }
            return .integer(removed.count)
        }
    }

    private static func createGroup(_ key: Key) -> Command {
        change(["XGROUP", "CREATE", key.name, group, "0", "MKSTREAM"], key) { state, _ in
            guard state.undelivered == nil else { return .error(code: "BUSYGROUP") }
            state.undelivered = 0
            return .ok
        }
    }

    private static func destroyGroup(_ key: Key) -> Command {
        change(["XGROUP", "DESTROY", key.name, group], key) { state, exists in
            defer { (state.undelivered, state.pending) = (nil, [:]) }
            return exists ? .flag(state.undelivered != nil) : .error(code: "ERR")
        }
    }

    private static func remove(_ consumer: String, _ key: Key) -> Command {
        change(["XGROUP", "DELCONSUMER", key.name, group, consumer], key) { state, exists in
            guard state.undelivered != nil else { return exists ? noGroup : .error(code: "ERR") }
            defer { state.pending = state.pending.filter { $0.value != consumer } }
            return .integer(state.pending.values.count { $0 == consumer })
        }
    }

    /// A timeout counts as a read that finds nothing at some time during the wait.
    private static func deliver(_ key: Key, to consumer: String, count: Int, waiting: Int?)
        -> Command
    {
        let options = ["COUNT", "\(count)"] + (waiting.map { ["BLOCK", "\($0)"] } ?? [])
        let words =
            ["XREADGROUP", "GROUP", group, consumer] + options + ["STREAMS", key.name, ">"]
        return change(words, key) { state, _ in
            guard let first = state.undelivered else { return noGroup }
            let numbers = state.entries.keys.filter { $0 >= first }.sorted().prefix(count)
            guard let last = numbers.last else { return .null }
            for number in numbers { state.pending[number] = consumer }
            state.undelivered = last + 1
            return .array([.array([.bulk(key.name), state.reply(numbers)])])
        }
    }

    private static func redeliver(_ key: Key, to consumer: String) -> Command {
        change(["XREADGROUP", "GROUP", group, consumer, "STREAMS", key.name, "0"], key) {
            state, _ in
            guard state.undelivered != nil else { return noGroup }
            let numbers = state.pending.filter { $0.value == consumer }.keys.sorted()
            return .array([.array([.bulk(key.name), state.reply(numbers)])])
        }
    }

    private static func acknowledge(_ key: Key, _ numbers: [Int]) -> Command {
        change(["XACK", key.name, group] + numbers.map(id), key) { state, _ in
            .integer(numbers.compactMap { state.pending.removeValue(forKey: $0) }.count)
        }
    }

    private static func claim(_ key: Key, for consumer: String, count: Int) -> Command {
        change(["XAUTOCLAIM", key.name, group, consumer, "0", "0", "COUNT", "\(count)"], key) {
            state, _ in
            guard state.undelivered != nil else { return noGroup }
            let all = state.pending.keys.sorted()
            let claimed = all.prefix(count).filter { state.entries[$0] != nil }
            let deleted = all.prefix(count).filter { state.entries[$0] == nil }
            for number in claimed { state.pending[number] = consumer }
            for number in deleted { state.pending[number] = nil }
            return .array([
                .bulk(all.dropFirst(count).first.map(id) ?? "0-0"), state.reply(claimed),
                .array(deleted.map { .bulk(id($0)) }),
            ])
        }
    }

    /// `body` also gets whether the key exists.
    private static func change(
        _ words: [String], _ key: Key, _ body: @escaping (inout State, Bool) -> Reply
    ) -> Command {
        Command.write(words, key) { store, _ in
            var state = State(store[key].items)
            let before = state.items
            let reply = body(&state, store[key].exists)
            if state.items != before { store.write(key, type: name, state.items, .unchanged) }
            return reply
        }.requiring(type: name)
    }
}
