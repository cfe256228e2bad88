/// Strings and counters. A cell has one item.
enum Strings: DataType {
    static func draw(_ target: Target) -> Command? {
        let (mix, key) = (target.mix, target.key)
        if mix.oneIn(3) { return get(key) }
        return mix.command([
            "SET": { set(key, mix.value()) },
            "SET PX": { set(key, mix.value(), .milliseconds(mix.lifetime())) },
            "SET KEEPTTL": { set(key, mix.value(), .unchanged) },
            "SET NX": { set(key, mix.value(), ifExists: mix.oneIn(2)) },
            "GETSET": { replace(key, with: mix.value()) },
            "GETDEL": { replace(key, with: nil) },
            "INCRBY": { increment(key, by: mix.number(1...999)) },
            "APPEND": { append(key, "\(mix.number(1...9))") },
            "MGET": { get(target.someKeys(), isAtomic: true) },
            "MSET": { set(target.someKeys().map { ($0, mix.value()) }, isAtomic: true) },
            "MSETNX": {
                target.allowsBarriers ? create(target.someKeys().map { ($0, mix.value()) }) : nil
            },
        ])
    }

    static func get(_ key: Key) -> Command {
        Command.read(["GET", key.name], key) { store, _ in .value(store[key].value) }
            .requiring(type: "string")
    }

    static func get(_ keys: [Key], isAtomic: Bool) -> Command {
        let parts = keys.map { key in
            Command.read([], key) { store, _ in
                .value(store[key].type == "string" ? store[key].value : nil)
            }
        }
        return .combining(["MGET"] + keys.map(\.name), parts, .array, isAtomic: isAtomic)
    }

    static func set(
        _ key: Key, _ value: String, _ lifetime: Store.Lifetime = .unlimited, ifExists: Bool? = nil
    ) -> Command {
        var words = ["SET", key.name, value]
        if let ifExists { words.append(ifExists ? "XX" : "NX") }
        if case .unchanged = lifetime { words.append("KEEPTTL") }
        if case .milliseconds(let count) = lifetime { words += ["PX", "\(count)"] }
        return .write(words, key) { store, _ in
            if let ifExists, ifExists != store[key].exists { return .null }
            store.set(key, value, lifetime)
            return .ok
        }
    }

    static func set(_ pairs: [(Key, String)], isAtomic: Bool) -> Command {
        .combining(
            ["MSET"] + pairs.flatMap { [$0.name, $1] }, pairs.map { set($0, $1) }, .ok,
            isAtomic: isAtomic)
    }

    /// `HINCRBY` for a field.
    static func increment(_ key: Key, by amount: Int) -> Command {
        let words = [key.table == nil ? "INCRBY" : "HINCRBY"] + key.words + ["\(amount)"]
        return Command.write(words, key) { store, _ in
            guard let sum = sum(store[key].value, amount) else { return .error(code: "ERR") }
            store.set(key, "\(sum)", .unchanged)
            return .integer(sum)
        }.requiring(type: "string")
    }

    /// Nil if the value is not a number, or the sum overflows. `amount` is positive.
    static func sum(_ value: String?, _ amount: Int) -> Int? {
        Int(value ?? "0").flatMap { $0 <= Int.max - amount ? $0 + amount : nil }
    }

    private static func create(_ pairs: [(Key, String)]) -> Command {
        var command = set(pairs, isAtomic: true)
        command.words[0] = "MSETNX"
        return command.with(\.isBarrier, true).with(\.model) { store, _ in
            if pairs.contains(where: { store[$0.0].exists }) { return .integer(0) }
            for (key, value) in pairs { store.set(key, value) }
            return .integer(1)
        }
    }

    private static func replace(_ key: Key, with value: String?) -> Command {
        let words = value.map { ["GETSET", key.name, $0] } ?? ["GETDEL", key.name]
        return Command.write(words, key) { store, _ in
            defer { if let value { store.set(key, value) } else { store.remove(key) } }
            return .value(store[key].value)
        }.requiring(type: "string")
    }

    private static func append(_ key: Key, _ suffix: String) -> Command {
        Command.write(["APPEND", key.name, suffix], key) { store, _ in
            let value = (store[key].value ?? "") + suffix
            store.set(key, value, .unchanged)
            return .integer(value.utf8.count)
        }.requiring(type: "string")
    }
}
