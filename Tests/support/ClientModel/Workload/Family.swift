/// A table that the workload creates.
struct Table {
    let name: String
    var guarantee = Guarantee.linearizable
    /// Of writes without `ACKS`.
    var level = Command.Level.linearizable
    /// The arguments of `KV.CREATE`.
    var options: [String] = []

    var hasLeader: Bool { guarantee == .linearizable }
}

extension Table {
    /// The first table always has a leader and can be split at any key.
    init(number: Int, _ mix: Mix) {
        name = "t\(number)"
        options = ["ENGINE", mix.any(["LSM", "BTREE"])]
        if number > 0, mix.oneIn(3) { options += ["PARTITION", "HASH", "VRANGES", "4"] }
        if number > 0, !mix.oneIn(3) {
            let kinds: [(Guarantee, [String])] = [
                (.quorum, []), (.quorum, []), (.sloppy, ["SLOPPY"]),
                (.siblings, ["CONFLICTS", "KEEP"]), (.weak, ["WEAK", "WRITE", "1", "READ", "1"]),
            ]
            let kind = mix.any(kinds)
            guarantee = kind.0
            // A put goes to one owner first.
            if guarantee == .siblings { level = .needsEveryReplica }
            options += ["CONSISTENCY", "QUORUM"] + kind.1
        } else if mix.oneIn(4) {
            level = .acksLeader
            options += ["ACKS", "LEADER"]
        }
    }
}

/// A few keys that clients use together for a while. Short histories are cheap to check, and the last writes of each
/// family stay in place for the final read.
final class Family {
    enum Layout {
        /// Redis keys with one `{tag}`, of any data type.
        case keys
        /// Like `keys`, with collections and scripts.
        case programs(database: Int)
        case records(Table)
        /// Fields of a hash that starts inline, and a Redis key with the same tag.
        case fields(mayGrow: Bool)
        /// Like `fields` that may grow, and a record of a table with the default guarantees.
        case fieldsAndRecord(table: String)
    }

    /// What `KV.GET` returned, for a later conditional write.
    struct Version {
        var values: [String]
        /// The sequencer or context.
        var token: String
    }

    let number: Int
    let layout: Layout
    let keys: [Key]
    /// What most commands use in a family with programs.
    private(set) var mainType: (any DataType.Type)?
    /// The number of commands after which it is replaced.
    var remainingCommands: Int
    /// By slot.
    var versions: [Int: Version] = [:]
    /// By slot: a value that was recently sent, for scripts to compare.
    var tokens: [Int: String] = [:]

    init(_ layout: Layout, _ history: History, _ mix: Mix, mayHaveStreams: Bool = false) {
        let table: Table? = if case .records(let table) = layout { table } else { nil }
        let number = history.addFamily(table?.guarantee ?? .linearizable)
        // The random prefix spreads new families over all shards.
        let tag = "\(mix.number(10...99))-\(number)"
        let count = mix.choose(["one key": 1, "two keys": 2, "three keys": 3])
        let database = if case .programs(let database) = layout { database } else { 0 }
        func key(_ slot: Int) -> Key {
            Key(family: number, slot: slot, name: "{\(tag)}:\(slot)", database: database)
        }
        func records(of table: String) -> [Key] {
            (0..<count).map { Key(family: number, slot: $0, table: table, name: "\(tag)-\($0)") }
        }
        switch layout {
        case .keys: keys = (0..<count).map(key)
        case .programs:
            keys = (0..<count).map(key)
            let types: [any DataType.Type] = [
                Lists.self, Lists.self, Sets.self, SortedSets.self, Scripts.self,
            ]
            mainType =
                mayHaveStreams && mix.oneIn(2)
                ? Streams.self : mix.any(database == 0 ? types : types + [Hashes.self])
        case .records(let table): keys = records(of: table.name)
        case .fields: keys = records(of: "{\(tag)}:hash") + [key(count)]
        case .fieldsAndRecord(let table):
            let record = Key(family: number, slot: count + 1, table: table, name: "\(tag)-0")
            keys = records(of: "{\(tag)}:hash") + [key(count), record]
        }
        (self.number, self.layout) = (number, layout)
        remainingCommands = mix.choose(["brief families": 16, "lasting families": 160])
        if mayGrow { remainingCommands = 300 }
    }

    var table: Table? { if case .records(let table) = layout { table } else { nil } }
    var hasPrograms: Bool { mainType != nil }
    var database: Int { keys[0].database }
    var mayGrow: Bool {
        switch layout {
        case .fields(mayGrow: true), .fieldsAndRecord: true
        default: false
        }
    }
    /// Whether it has neither records of a table nor a hash that may get pages.
    var staysInline: Bool { table == nil && !mayGrow }
    var hasLeader: Bool { table?.hasLeader ?? true }
}
