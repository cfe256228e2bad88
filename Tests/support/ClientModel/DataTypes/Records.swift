import KVBase

/// `KV.GET`, `KV.PUT` and `KV.DEL` on the cells of `Fields`: sequencers, compare-and-set and consistency levels.
enum Records: DataType {
    static func draw(_ target: Target) -> Command? {
        target.mix.oneIn(2) ? drawRead(target) : drawWrite(target)
    }

    private static func drawRead(_ target: Target) -> Command? {
        let (mix, key, family) = (target.mix, target.key, target.family)
        let hasLevels = family.hasLeader || family.table?.guarantee == .quorum
        var command = get(key)
        command.followUp = { exchange in
            if let value = exchange.result?[0]?.text, let sequencer = exchange.result?[1]?.text {
                family.versions[key.slot] = .init(values: [value], token: sequencer)
            }
            return nil
        }
        return mix.command([
            "KV.GET": { command },
            "QUORUM": { hasLevels ? command.with(\.words, command.words + ["QUORUM"]) : nil },
            "STALE": { hasLevels ? get(key, staleness: mix.any([10, 150, 500, 60_000])) : nil },
        ])
    }

    private static func drawWrite(_ target: Target) -> Command? {
        let (mix, key, family) = (target.mix, target.key, target.family)
        let delete = Fields.delete(key, isExact: family.hasLeader, name: "KV.DEL")
        // KV.PUT gives an inline hash pages, and it should first be in use for a while.
        guard family.table != nil || family.mayGrow && family.remainingCommands < 200 else {
            return target.isInTransaction ? delete : nil
        }
        // The transaction may be refused, because of a condition or because the hash cannot get pages.
        if target.isInTransaction, key.mayBeInline, target.formatVersion < .recordsInHashes {
            return delete
        }
        let hasAcks = family.hasLeader && !target.isInTransaction
        let version = family.hasLeader ? family.versions[key.slot] : nil
        return mix.command([
            "KV.PUT": { put(key, mix.value()).with(\.level, family.table?.level ?? .linearizable) },
            "KV.DEL": { delete },
            "ACKS": {
                let level = mix.choose(["leader", "majority", "all"]) { $0 }
                return hasAcks ? put(key, mix.value(), acks: level) : nil
            },
            "IF": {
                guard family.hasLeader else { return nil }
                if version != nil, mix.oneIn(4) { return conditional(delete, on: version) }
                return conditional(put(key, mix.value()), on: mix.oneIn(4) ? nil : version)
            },
        ])
    }

    static func get(_ key: Key) -> Command {
        .read(["KV.GET"] + key.words, key) { store, observed in
            guard let value = store[key].value else { return .null }
            return .array([.bulk(value), sequencer(key, &store, observed?[1])])
        }
    }

    static func get(_ key: Key, staleness: Int) -> Command {
        let plain = get(key)
        return Command.read(plain.words + ["STALE", "\(staleness)ms"], key) { store, observed in
            let record = plain.model(&store, observed).elements ?? [.null, .null]
            return .array(record + [.integer(observed?[2]?.number ?? 0)])
        }.with(\.level, .stale(milliseconds: staleness))
    }

    static func put(_ key: Key, _ value: String) -> Command {
        Command.write(["KV.PUT"] + key.words + [value], key) { store, observed in
            store.set(key, value)
            return sequencer(key, &store, observed)
        }.with(\.assignment, .init(value: value))
    }

    static func put(_ key: Key, _ value: String, acks: String) -> Command {
        let plain = put(key, value)
        var command = Command.write(plain.words + ["ACKS", acks], key) { store, observed in
            let isExceeded = acks == "leader" && observed?[1] == .bulk("majority")
            return .array([
                plain.model(&store, observed?[0]), .bulk(isExceeded ? "majority" : acks),
            ])
        }
        if acks == "leader" { command.level = .acksLeader }
        if acks == "all" { command.level = .needsEveryReplica }
        return command
    }

    static let failedCondition = Reply.error(code: "CONDITION")

    /// `version`: nil for `IF ABSENT`.
    static func conditional(_ write: Command, on version: Family.Version?) -> Command {
        let (key, failure) = (write.keys[0], failedCondition)
        return .write(write.words + ["IF", version?.token ?? "ABSENT"], key) { store, observed in
            var isMet = store[key].value == version?.values[0]
            if isMet, let version {
                let hasPassed = observed != failure
                isMet =
                    key.mayBeInline
                    ? hasPassed : store.has(sequencer: version.token, key, ifUnsure: hasPassed)
            }
            return isMet ? write.model(&store, observed) : failure
        }
    }

    /// The fields of an inline hash share a sequencer, which the model does not follow.
    private static func sequencer(_ key: Key, _ store: inout Store, _ observed: Reply?) -> Reply {
        key.mayBeInline ? .bulk(observed?.text ?? "") : store.sequencer(of: key, observed: observed)
    }
}
