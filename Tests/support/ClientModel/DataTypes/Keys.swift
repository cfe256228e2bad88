/// Commands on Redis keys of any type.
enum Keys: DataType {
    static func draw(_ target: Target) -> Command? {
        let (mix, key) = (target.mix, target.key)
        func several(_ name: String, _ part: (Key) -> Command) -> Command {
            let keys = target.someKeys()
            return .combining(
                [name] + keys.map(\.name), keys.map(part), .sum, isAtomic: true)
        }
        return mix.command([
            "DEL": { several("DEL", delete) },
            "EXISTS": {
                guard case .fieldsAndRecord(let table) = target.family.layout else {
                    return several("EXISTS", exists)
                }
                return .read(["EXISTS", table, key.name], key) { store, _ in
                    .integer(store[key].exists ? 2 : 1)
                }
            },
            "TYPE": { .read(["TYPE", key.name], key) { store, _ in .status(store[key].type) } },
            "PTTL": { remainingLifetime(key) },
            "PEXPIRE": {
                let lifetime = mix.lifetime()
                guard target.family.hasPrograms, mix.oneIn(4) else {
                    return expire(key, after: lifetime)
                }
                let seconds = 1 + lifetime / 1_000
                return expire(key, after: seconds * 1_000).with(
                    \.words, ["EXPIRE", key.name, "\(seconds)"])
            },
            "PERSIST": { persist(key) },
            "RENAME": {
                let other = target.someKeys()[0]
                return !target.allowsBarriers || other == key ? nil : rename(key, to: other)
            },
        ])
    }

    static func delete(_ key: Key) -> Command {
        .write(["DEL", key.name], key) { store, _ in .flag(store.remove(key)) }
    }

    /// `HEXISTS` for a field.
    static func exists(_ key: Key) -> Command {
        .read([key.table == nil ? "EXISTS" : "HEXISTS"] + key.words, key) { store, _ in
            .flag(store[key].exists)
        }
    }

    static func remainingLifetime(_ key: Key) -> Command {
        .read(["PTTL", key.name], key) { $0.remainingLifetime(of: key, observed: $1) }
    }

    static func expire(_ key: Key, after milliseconds: Int) -> Command {
        .write(["PEXPIRE", key.name, "\(milliseconds)"], key) { store, _ in
            store.setLifetime(key, .milliseconds(milliseconds))
            return .flag(store[key].exists)
        }
    }

    private static func persist(_ key: Key) -> Command {
        .write(["PERSIST", key.name], key) { store, _ in
            guard store[key].expiry != nil else { return .integer(0) }
            store.setLifetime(key, .unlimited)
            return .integer(1)
        }
    }

    private static func rename(_ source: Key, to target: Key) -> Command {
        Command.write(["RENAME", source.name, target.name], source) { store, _ in
            guard store[source].exists else { return .error(code: "ERR") }
            store.rename(source, to: target)
            return .ok
        }.with(\.keys, [source, target]).with(\.isBarrier, true)
    }
}

/// Frees keys that another type has taken, even in seeds that give `DEL` little weight.
enum Deletions: DataType {
    static func draw(_ target: Target) -> Command? { Keys.delete(target.key) }
}
