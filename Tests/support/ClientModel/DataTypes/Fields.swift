/// Hash commands on single fields of a table, or of a hash that may get pages. A cell is one field.
enum Fields: DataType {
    /// The field that gives a hash pages. It is not modelled. In a split `_keys` the hash stays inline, far below
    /// the limit at which writes are refused.
    static let padding = "padding"

    static func draw(_ target: Target) -> Command? {
        let (mix, key, family) = (target.mix, target.key, target.family)
        if mix.oneIn(3) { return get(key) }
        if family.mayGrow, key.mayBeInline, !target.isInTransaction, mix.oneIn(30) {
            let value = String(repeating: "x", count: 33 << 10)
            return .write(["HSET", key.words[0], padding, value], key) { .flag($1 == .integer(1)) }
        }
        func several(_ name: String, _ combination: Command.Combination, _ part: (Key) -> Command)
            -> Command
        {
            let parts = target.someKeys().map(part)
            return .combining(
                [name, key.words[0]] + parts.flatMap { $0.words.dropFirst(2) }, parts, combination,
                isAtomic: target.isInTransaction || family.staysInline)
        }
        let level = family.table?.level ?? .linearizable
        return mix.command([
            "HEXISTS": { Keys.exists(key) },
            "HMGET": { several("HMGET", .array, get) },
            "HSET": { several("HSET", .sum) { set($0, mix.value(), isExact: family.hasLeader) } },
            "HMSET": { several("HMSET", .ok) { set($0, mix.value()).with(\.level, level) } },
            "HDEL": { several("HDEL", .sum) { delete($0, isExact: family.hasLeader) } },
            "HSETNX": { family.hasLeader ? create(key, mix.value()) : nil },
            "HINCRBY": { family.hasLeader ? Strings.increment(key, by: mix.number(1...999)) : nil },
            "field TTLs": { family.hasLeader ? drawExpiry(key, mix) : nil },
        ])
    }

    static func get(_ key: Key) -> Command {
        .read(["HGET"] + key.words, key) { store, _ in .value(store[key].value) }
    }

    /// `isExact`: false for quorum tables, whose counts ignore concurrent writes.
    static func set(_ key: Key, _ value: String, isExact: Bool = true) -> Command {
        Command.write(["HSET"] + key.words + [value], key) { store, observed in
            defer { store.set(key, value) }
            return .flag(isExact ? !store[key].exists : observed == .integer(1))
        }.with(\.assignment, .init(value: value))
    }

    static func delete(_ key: Key, isExact: Bool = true, name: String = "HDEL") -> Command {
        Command.write([name] + key.words, key) { store, observed in
            let existed = store.remove(key)
            return .flag(isExact ? existed : observed == .integer(1))
        }.with(\.assignment, .init(value: nil))
    }

    private static func create(_ key: Key, _ value: String) -> Command {
        .write(["HSETNX"] + key.words + [value], key) { store, _ in
            guard !store[key].exists else { return .integer(0) }
            store.set(key, value)
            return .integer(1)
        }
    }

    private static func drawExpiry(_ key: Key, _ mix: Mix) -> Command {
        let (table, field, lifetime) = (key.words[0], ["FIELDS", "1", key.name], mix.lifetime())
        switch mix.number(0...3) {
        case 0:
            return .read(["HPTTL", table] + field, key) { store, observed in
                .array([store.remainingLifetime(of: key, observed: observed?[0])])
            }
        case 1:
            return .write(["HPEXPIRE", table, "\(lifetime)"] + field, key) { store, _ in
                store.setLifetime(key, .milliseconds(lifetime))
                return .array([.integer(store[key].exists ? 1 : -2)])
            }
        case 2:
            return .write(["HPERSIST", table] + field, key) { store, _ in
                guard store[key].expiry != nil else {
                    return .array([.integer(store[key].exists ? -1 : -2)])
                }
                store.setLifetime(key, .unlimited)
                return .array([.integer(1)])
            }
        default:
            let value = mix.value()
            let words = ["HSETEX", table, "PX", "\(lifetime)"] + field + [value]
            return .write(words, key) { store, _ in
                store.set(key, value, .milliseconds(lifetime))
                return .integer(1)
            }
        }
    }
}
