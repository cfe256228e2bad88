import KVBase

/// Draws pipelines over a changing set of families.
final class Generator {
    /// What all clients do during a burst.
    enum Pattern {
        case mixed
        /// Increments and reads of one key. Every reply shows its place in the order.
        case hotCounter(Key)
        /// New records at one consistency level. No later write hides a loss.
        case ingest(Table, acks: String?)
    }

    /// Each gets a large field, and many commands.
    private static let growingHashesMax = 4
    /// The cost of checking a family can double with each.
    private static let uncertainWritesMax = 3

    let tables: [Table]
    let features: Features
    var formatVersion: FormatVersion
    private(set) var families: [Family] = []
    private let mix: Mix
    private let history: History
    private var active: [Family] = []
    private var growingHashes = 0
    /// By `Key.container`.
    private var keys: [String: [Key]] = [:]

    init(formatVersion: FormatVersion, _ features: Features, _ mix: Mix, _ history: History) {
        self.features = features
        (self.formatVersion, self.mix, self.history) = (formatVersion, mix, history)
        tables = (0..<mix.number(1...3)).map { Table(number: $0, mix) }
        active = (0..<mix.any([1, 2, 4, 8])).map { _ in addFamily() }
    }

    func pattern() -> Pattern {
        switch mix.number(0...2) {
        case 0:
            let layouts = [Family.Layout.keys] + tables.filter(\.hasLeader).map { .records($0) }
            return .hotCounter(addFamily(drawProgramLayout() ?? mix.any(layouts)).keys[0])
        case 1:
            let table = mix.any(tables)
            return .ingest(table, acks: table.hasLeader ? mix.any([nil, "leader", "all"]) : nil)
        default: return .mixed
        }
    }

    func pipeline(_ pattern: Pattern, for client: Int) -> [Command] {
        switch pattern {
        case .hotCounter(let key) where !isTooUncertain(families[key.family]):
            let quorum = Records.get(key).with(\.words, ["KV.GET"] + key.words + ["QUORUM"])
            let reads = key.table == nil ? [Strings.get(key)] : [Fields.get(key), quorum]
            return (0..<mix.number(2...12)).map { _ in
                guard mix.oneIn(3) else { return mix.any(reads) }
                let isScript = families[key.family].hasPrograms && mix.oneIn(2)
                return isScript ? Scripts.increment(key, by: 1) : Strings.increment(key, by: 1)
            }
        case .ingest(let table, let acks):
            return addFamily(.records(table)).keys.map { key in
                if let acks { return Records.put(key, mix.value(), acks: acks) }
                return Records.put(key, mix.value()).with(\.level, table.level)
            }
        case .mixed, .hotCounter: return mixedPipeline(for: client)
        }
    }

    private func mixedPipeline(for client: Int) -> [Command] {
        var family = nextFamily()
        var key = mix.any(family.keys)
        let isFocused = mix.choose(["pipelines on one key": true, "mixed pipelines": false])
        let length = mix.choose(["single commands": 1, "short pipelines": 4, "long pipelines": 10])
        var commands: [Command] = []
        for _ in 0..<mix.number(1...length) {
            if !isFocused {
                // `SELECT` waits for earlier commands, so most pipelines stay in one database.
                let next = nextFamily()
                if next.database == family.database || mix.oneIn(4) { family = next }
                key = mix.any(family.keys)
            }
            let isTransaction = mix.oneIn(3) && mix.choose(["MULTI": true, "no MULTI": false])
            if isTransaction, family.hasLeader {
                commands += transaction(in: family, for: client)
            } else if key.database == Features.shardedDatabase, mix.oneIn(8) {
                commands.append(acrossSlots(family))
            } else if key.table == nil, key.database != Features.shardedDatabase, mix.oneIn(30) {
                commands.append(acrossFamilies(key))
            } else {
                commands.append(command(family, key))
            }
        }
        // The cost of a scan grows with the table.
        let size = keys[key.container]?.count ?? 0
        if mix.oneIn(mix.choose(["few scans": 300, "many scans": 30]) + size / 8) {
            commands.append(scan(family, key))
        }
        return commands
    }

    /// Point reads of every key, and a scan of every table.
    func readsOfEverything() -> [Command] {
        var reads = families.flatMap(\.keys).flatMap { key in
            guard key.table == nil else { return [Records.get(key)] }
            let reads = [Strings.get(key), Hashes.getAll(key)]
            guard families[key.family].hasPrograms else { return reads }
            let streams = features.hasStreams ? [Streams.getAll(key), Streams.getPending(key)] : []
            return reads + [Lists.getAll(key), Sets.getAll(key), SortedSets.getAll(key)] + streams
        }
        reads += tables.map { scan(.whole(table: $0.name), of: $0.name) }
        for database in 0...Features.shardedDatabase {
            let name = Features.tableName(ofDatabase: database)
            if keys[name] != nil { reads.append(scan(.keyspace(database: database), of: name)) }
        }
        return reads
    }

    private func command(_ family: Family, _ key: Key, isInTransaction: Bool = false) -> Command {
        family.remainingCommands -= 1
        return Target(
            mix: mix, family: family, key: key, formatVersion: formatVersion,
            isInTransaction: isInTransaction
        ).command()
    }

    private func transaction(in family: Family, for client: Int) -> [Command] {
        let transaction = Transaction(client: client)
        let watchable = family.keys.filter { $0.table == nil }
        var commands: [Command] = []
        if !watchable.isEmpty, mix.oneIn(2) {
            commands.append(transaction.watch(mix.some(watchable)))
            if mix.oneIn(2) { commands.append(command(family, mix.any(family.keys))) }
        }
        let queued = (0..<mix.number(1...4)).map { _ in
            command(family, mix.any(family.keys), isInTransaction: true)
        }
        if family.hasPrograms, family.database == 0, commands.isEmpty, mix.oneIn(20) {
            let push = Lists.push(family.keys[0], .right, [mix.name()])
            return [transaction.execute(queued + [push], andRead: mix.any(tables).name)]
        }
        var last = mix.oneIn(20) ? transaction.discard(queued) : transaction.execute(queued)
        // Records of a table may be in different groups.
        if !family.staysInline, last.keys.contains(where: { $0 != last.keys[0] }) {
            last.refusal = "ERR"
        }
        return commands + [last]
    }

    /// The keys may be in different shards, so the command need not be atomic.
    private func acrossFamilies(_ key: Key) -> Command {
        let other = mix.any(keys[key.container] ?? [key])
        let both = other == key ? [key] : [key, other]
        return mix.oneIn(2)
            ? Strings.get(both, isAtomic: false)
            : Strings.set(both.map { ($0, mix.value()) }, isAtomic: false)
    }

    /// Names keys of up to three families of the sharded database. Each has one hash tag, so its part is atomic.
    private func acrossSlots(_ family: Family) -> Command {
        let others = families.suffix(16).filter {
            $0 !== family && $0.database == family.database && !isTooUncertain($0)
        }
        let chosen = [family] + (others.isEmpty ? [] : mix.some(others).prefix(2))
        let name = mix.choose(["MGET", "MSET", "DEL", "EXISTS"]) { "\($0) across slots" }
        let parts = chosen.map { family -> Command in
            let keys = mix.some(family.keys)
            switch name {
            case "MGET": return Strings.get(keys, isAtomic: true)
            case "MSET": return Strings.set(keys.map { ($0, mix.value()) }, isAtomic: true)
            default:
                let each = keys.map(name == "DEL" ? Keys.delete : Keys.exists)
                return .combining([name] + keys.map(\.name), each, .sum, isAtomic: true)
            }
        }
        return .combining(
            [name] + parts.flatMap { $0.words.dropFirst() }, parts,
            name == "MGET" ? .concatenation : name == "MSET" ? .ok : .sum, isAtomic: false)
    }

    private func scan(_ family: Family, _ key: Key) -> Command {
        guard let table = key.table else {
            return scan(.keyspace(database: key.database), of: key.container)
        }
        let other = "\(mix.number(10...99))"
        let range = mix.oneIn(4) ? nil : min(key.name, other)..<max(key.name, other)
        let method: Scan.Method = mix.choose([
            "KV.LIST": .list(
                table: table, range: range, isQuorum: family.hasLeader && mix.oneIn(3)),
            "HSCAN": .cursor(table: table), "HGETALL": .whole(table: table),
        ])
        return scan(method, of: table)
    }

    private func scan(_ method: Scan.Method, of table: String) -> Command {
        let pageSize = 1 + keys[table, default: []].count / mix.number(1...8)
        return Scan(method, pageSize: min(pageSize, 1_000), history) { [unowned self] in
            keys[table] ?? []
        }.page()
    }

    private func nextFamily() -> Family {
        // Old families have data that has been flushed, moved or copied since.
        if mix.oneIn(12), case let old = mix.any(families), !isTooUncertain(old) { return old }
        let index = mix.number(0...active.count - 1)
        if active[index].remainingCommands <= 0 || isTooUncertain(active[index]) {
            active[index] = addFamily()
        }
        return active[index]
    }

    private func isTooUncertain(_ family: Family) -> Bool {
        history.uncertainWrites(in: family.number) >= Self.uncertainWritesMax
    }

    /// Nil for half of the families, or for all if the seed has no programs.
    private func drawProgramLayout() -> Family.Layout? {
        guard features.hasPrograms, mix.oneIn(2) else { return nil }
        return .programs(database: mix.any(features.databases))
    }

    private func addFamily() -> Family {
        if features.mixesTablesAndHashes, growingHashes < Self.growingHashesMax,
            tables[0].level == .linearizable, mix.oneIn(4)
        {
            return addFamily(.fieldsAndRecord(table: tables[0].name))
        }
        if let layout = drawProgramLayout() { return addFamily(layout) }
        var layout = Family.Layout.records(mix.choose(tables) { $0.name })
        if !mix.oneIn(4) {
            let mayGrow = growingHashes < Self.growingHashesMax && mix.oneIn(4)
            layout = mix.choose([
                "tables": layout, "Redis keys": .keys, "inline fields": .fields(mayGrow: mayGrow),
            ])
        }
        return addFamily(layout)
    }

    private func addFamily(_ layout: Family.Layout) -> Family {
        let family = Family(layout, history, mix, mayHaveStreams: features.hasStreams)
        if family.mayGrow { growingHashes += 1 }
        families.append(family)
        for key in family.keys { keys[key.container, default: []].append(key) }
        return family
    }
}
