// The commands that a router knows: name, arity, class. Those on records of tables are listed here, the others beside
// the code that answers them.

import KVBase
import RESP
import SecurityCore

/// A command by name. Raw values only tell commands apart.
enum CommandID: UInt8 {
    case hset, hmset, hsetnx, hget, hmget, hdel, hexists, hstrlen
    case hincrby, hincrbyfloat, hexpire, hpexpire, hexpireat, hpexpireat, hpersist
    case httl, hpttl, hexpiretime, hpexpiretime
    case hgetdel, hgetex, hsetex
    case kvPut, kvGet, kvDel
    case get, mget, strlen, getrange
    case set, setex, psetex, setnx, mset, getset, getex, getdel
    case append, setrange, incr, decr, incrby, decrby, incrbyfloat
    case del, exists, touch, type, ttl, pttl, expiretime, pexpiretime
    case expire, pexpire, expireat, pexpireat, persist
    case rename, renamenx, copy, msetnx
    case objectEncoding, objectRefcount, objectIdletime, objectFreq, keyMemory
    case hlen, hkeys, hvals, hgetall, hscan, hrandfield, kvList, memoryUsage
    case scan, keys, dbsize, randomkey
    case kvCreate, kvDrop, kvDescribe, kvTables
    case quit, reset
    case multi, exec, discard, watch
    /// No command: finds out whether a name that no table has is a plain key.
    case nameLook
    /// Needs no other name than that in the table.
    case other
}

/// What a command does, and so what its user must be allowed. The first name stands at `keyPosition`.
enum CommandAccess: Equatable {
    /// Nothing that anybody owns.
    case nothing
    /// All this with each of its names. `perhaps`: only when it comes to that, which shows while it is carried out.
    case names(TablePermissions, perhaps: TablePermissions = [])
    /// All this with the first name, and that with the second one.
    case pair(TablePermissions, TablePermissions)
    /// Looks at all names, and tells of those that its user may read.
    case allNames
    /// Is about clients of this router: those of the same user, and with that role of all.
    case clients(OperatorRole)
    /// Is about what everybody did here.
    case role(OperatorRole)
}

struct CommandSpec {
    var id = CommandID.other
    /// In lower case; of a subcommand `client|id`.
    var name: String
    /// Arguments with the name, or with both names: exactly that many, or at least when negative.
    var arity: Int
    var group: CommandGroup
    var access: CommandAccess
    /// Position of the first name of a table or plain key among the arguments; 0 for none.
    var keyPosition = 0
    /// Of the last one, counted from the end when negative; nil for the same.
    var lastKeyPosition: Int?
    var keyStep = 1
    /// Wants forms that there are from the second level on.
    var isOfSecondLevel = false
    /// Waits until everything before it on its connection is answered, and holds up what follows
    /// until it is answered itself.
    var isBarrier = false
    /// Also for clients that have not said the password.
    var isOpen = false
    /// The arguments as people write them: words in capitals stand for themselves, `[x]` may be left out,
    /// `x [x ...]` is repeated. `CommandArgument` reads it.
    var form = ""
    var summary: String
    /// What carries it out; nil: `ClientSession.execute` by its id.
    var run: (@Sendable (ClientSession, ParsedCommand) -> Void)?

    var isSubcommand: Bool { name.contains("|") }

    func accepts(_ count: Int) -> Bool { arity >= 0 ? count == arity : count >= -arity }

    var isWrite: Bool {
        let changes: TablePermissions = [.write, .create, .drop]
        return switch access {
        case .names(let rights, _): !rights.isDisjoint(with: changes)
        case .pair(let first, let second): !first.union(second).isDisjoint(with: changes)
        case .nothing, .allNames, .clients, .role: false
        }
    }

    /// What it does with the name of that number, from 0 on.
    func rights(onName number: Int) -> TablePermissions {
        switch access {
        case .names(let rights, _): rights
        case .pair(let first, let second): number == 0 ? first : second
        case .nothing, .allNames, .clients, .role: []
        }
    }

    /// As ACL CAT and COMMAND LIST FILTERBY ACLCAT name them.
    var categories: [String] { [isWrite ? "write" : "read", group.rawValue] }
}

/// The groups of `redis-cli help @GROUP`.
enum CommandGroup: String {
    case string, hash, generic, connection, server, cluster, transactions
    /// Those that Redis does not have.
    case rangekeeper
}

enum CommandTable {
    static let specs: [CommandSpec] = [
        recordCommands, fieldCommands, stringCommands, nameCommands, searchCommands, tableCommands,
        transactionCommands, connectionCommands, clientCommands, userCommands, commandCommands,
        infoCommands,
        settingsCommands, objectCommands, latencyCommands, topologyCommands,
    ].flatMap { $0 }

    /// What the commands want of their names that `ClientSession.execute` knows without this table.
    static var dataPathRights: TablePermissions { [.read, .write] }

    /// Without subcommands.
    static let commands = specs.filter { !$0.isSubcommand }

    private static let recordCommands: [CommandSpec] = [
        .init(
            id: .hset, name: "hset", arity: -4, group: .hash,
            access: .names(.write, perhaps: .create), keyPosition: 1,
            form: "table key value [key value ...]",
            summary: "write records; returns how many are new"),
        .init(
            id: .hmset, name: "hmset", arity: -4, group: .hash,
            access: .names(.write, perhaps: .create), keyPosition: 1,
            form: "table key value [key value ...]", summary: "write records; returns OK"),
        .init(
            id: .hsetnx, name: "hsetnx", arity: 4, group: .hash,
            access: .names(.write, perhaps: .create), keyPosition: 1,
            form: "table key value", summary: "write a record only if its key does not exist"),
        .init(
            id: .hget, name: "hget", arity: 3, group: .hash, access: .names(.read), keyPosition: 1,
            form: "table key",
            summary: "return the value of a key, or nil"),
        .init(
            id: .hmget, name: "hmget", arity: -3, group: .hash, access: .names(.read),
            keyPosition: 1,
            form: "table key [key ...]",
            summary: "return the values of keys, nil for those that are missing"),
        .init(
            id: .hdel, name: "hdel", arity: -3, group: .hash, access: .names(.write),
            keyPosition: 1,
            form: "table key [key ...]", summary: "delete records; returns how many existed"),
        .init(
            id: .hexists, name: "hexists", arity: 3, group: .hash, access: .names(.read),
            keyPosition: 1,
            form: "table key",
            summary: "return 1 if the record exists, otherwise 0"),
        .init(
            id: .hstrlen, name: "hstrlen", arity: 3, group: .hash, access: .names(.read),
            keyPosition: 1,
            form: "table key",
            summary:
                "return the length of a record's value in bytes, or 0 if the record does not exist"),
        .init(
            id: .kvPut, name: "kv.put", arity: -4, group: .rangekeeper,
            access: .names(.write, perhaps: .create),
            keyPosition: 1,
            form:
                "table key value [IF sequencer|ABSENT] [ACKS LEADER|MAJORITY|ALL] [CONTEXT context]",
            summary:
                "write a record (with IF, as a compare-and-set); returns its sequencer"
                + " (version), and with ACKS the acknowledgement level"),
        .init(
            id: .kvGet, name: "kv.get", arity: -3, group: .rangekeeper, access: .names(.read),
            keyPosition: 1,
            form: "table key [QUORUM] [STALE age]",
            summary:
                "return a record's value and sequencer, or nil; STALE reads any replica and adds its staleness in ms"
        ),
        .init(
            id: .kvDel, name: "kv.del", arity: -3, group: .rangekeeper, access: .names(.write),
            keyPosition: 1,
            form: "table key [IF sequencer] [CONTEXT context]",
            summary: "delete a record; returns 1 if it existed"),
        .init(
            id: .hlen, name: "hlen", arity: 2, group: .hash, access: .names(.read), keyPosition: 1,
            isBarrier: true,
            form: "table",
            summary: "return the number of records in a table (counted by scanning it)"),
        .init(
            id: .hkeys, name: "hkeys", arity: 2, group: .hash, access: .names(.read),
            keyPosition: 1, isBarrier: true,
            form: "table", summary: "return all keys of a table, sorted"),
        .init(
            id: .hvals, name: "hvals", arity: 2, group: .hash, access: .names(.read),
            keyPosition: 1, isBarrier: true,
            form: "table", summary: "return all values of a table, sorted by key"),
        .init(
            id: .hgetall, name: "hgetall", arity: 2, group: .hash, access: .names(.read),
            keyPosition: 1, isBarrier: true,
            form: "table", summary: "return all keys and values of a table, sorted by key"),
        .init(
            id: .hscan, name: "hscan", arity: -3, group: .hash, access: .names(.read),
            keyPosition: 1, isBarrier: true,
            form: "table cursor [MATCH pattern] [COUNT n] [NOVALUES]",
            summary: "iterate over a table; returns one page of records and the next cursor"),
        .init(
            id: .kvList, name: "kv.list", arity: -2, group: .rangekeeper, access: .names(.read),
            keyPosition: 1,
            isBarrier: true,
            form: "table [FROM key] [TO key] [LIMIT n] [CURSOR c] [QUORUM]",
            summary:
                "scan a key range in order; returns the next cursor (nil at the end), then the key,"
                + " value and sequencer (version) of each record"
        ) { $0.kvList($1) },
    ]

    /// By name in capitals.
    private static let byName: [Bytes: CommandSpec] = {
        var table: [Bytes: CommandSpec] = [:]
        for spec in specs { table[Bytes(spec.name.uppercased().utf8)] = spec }
        return table
    }()

    /// In order, by the name of the command that they belong to.
    private static let subcommands = Dictionary(grouping: specs.filter(\.isSubcommand)) {
        String($0.name.prefix { $0 != "|" })
    }

    private static let nameBytesMax = 24

    static func find(_ name: UnsafeRawBufferPointer) -> CommandSpec? {
        guard name.count <= nameBytesMax else { return nil }
        return byName[Bytes(name.map { (0x61...0x7A).contains($0) ? $0 - 0x20 : $0 })]
    }

    static func find(_ name: String) -> CommandSpec? {
        Bytes(name.utf8).withUnsafeBytes { find($0) }
    }

    /// What the arguments from `start` on name: a subcommand where there is one.
    static func find(_ command: ParsedCommand, from start: Int = 0) -> CommandSpec? {
        guard let spec = find(command[start]), !spec.isSubcommand else { return nil }
        // Commands on keys have none, and are not to be looked up twice.
        guard spec.keyPosition == 0, start + 1 < command.count,
            command[start + 1].count <= nameBytesMax
        else { return spec }
        return find("\(spec.name)|\(command.text(start + 1))") ?? spec
    }

    static func subcommands(of spec: CommandSpec) -> [CommandSpec] {
        subcommands[spec.name] ?? []
    }

    /// A command that is nothing without its subcommands, and the one that lists them.
    static func container(_ name: String, _ group: CommandGroup, _ summary: String)
        -> [CommandSpec]
    {
        [
            CommandSpec(
                name: name, arity: -2, group: group, access: .nothing, summary: summary
            ) {
                $0.refuseSubcommand($1)
            },
            CommandSpec(
                name: "\(name)|help", arity: 2, group: group, access: .nothing,
                summary: "show this help"
            ) {
                $0.listSubcommands($1)
            },
        ]
    }
}

extension CommandID {
    /// Goes over many records.
    var isWalk: Bool {
        switch self {
        case .hlen, .hkeys, .hvals, .hgetall, .hscan, .hrandfield, .kvList, .memoryUsage, .scan,
            .keys, .dbsize, .randomkey:
            true
        default: false
        }
    }

    /// Answers something of all fields. Of a table it goes over its records, alone on its connection.
    var readsWholeHash: Bool {
        switch self {
        case .hlen, .hkeys, .hvals, .hgetall, .hscan, .hrandfield, .kvList: true
        default: false
        }
    }

    var readsManyKeys: Bool { self == .mget || self == .exists || self == .touch }

    /// Where there is no hash it makes one.
    var makesHash: Bool {
        switch self {
        case .hset, .hmset, .hsetnx, .hincrby, .hincrbyfloat, .hsetex: true
        default: false
        }
    }

    /// Its operations look at records of names, which may be claims of tables.
    var looksAtNames: Bool {
        switch self {
        case .get, .mget, .strlen, .getrange, .exists, .touch, .type, .ttl, .pttl, .expiretime,
            .pexpiretime, .rename, .renamenx, .copy, .msetnx, .objectEncoding, .objectRefcount,
            .objectIdletime, .objectFreq, .keyMemory, .watch, .nameLook:
            true
        default: false
        }
    }

    /// Answers an array with one element for each of its operations.
    var answersEach: Bool {
        switch self {
        case .hmget, .mget, .hexpire, .hpexpire, .hexpireat, .hpexpireat, .hpersist, .httl, .hpttl,
            .hexpiretime, .hpexpiretime, .hgetdel, .hgetex:
            true
        default: false
        }
    }

    /// Writes, and answers what was there.
    var answersFormerValue: Bool {
        switch self {
        case .getset, .getex, .getdel, .hgetdel, .hgetex: true
        default: false
        }
    }

    var operationClass: OperationClass {
        switch self {
        case .hset, .hmset, .hsetnx, .kvPut, .hincrby, .hincrbyfloat, .hexpire, .hpexpire,
            .hexpireat, .hpexpireat, .hpersist, .hgetex, .hsetex, .set, .setex, .psetex, .setnx,
            .mset, .getset,
            .getex, .append, .setrange, .incr, .decr, .incrby, .decrby, .incrbyfloat, .expire,
            .pexpire, .expireat, .pexpireat, .persist, .rename, .renamenx, .copy, .msetnx:
            .put
        case .hget, .hmget, .hexists, .hstrlen, .kvGet, .httl, .hpttl, .hexpiretime,
            .hpexpiretime, .get, .mget, .strlen, .getrange, .exists, .touch, .type, .ttl, .pttl,
            .expiretime, .pexpiretime, .objectEncoding, .objectRefcount, .objectIdletime,
            .objectFreq, .keyMemory:
            .get
        case .hdel, .kvDel, .del, .getdel, .hgetdel: .delete
        case .kvCreate, .kvDrop: .table
        default: isWalk ? .list : .other
        }
    }
}
