// Every data command, from its arguments to its reply, on a store in memory.

import KVBase
import RESP
import RedisCommands
import Testing
import ValueCore

@Suite struct DataCommandTests {
    private static func sequencer(_ count: Int) -> String {
        "$34 0000000000000000-0000000\(count)-00000001"
    }

    /// Lines of `command => reply`, starting at Unix second 1000. Of an error only the first word is compared.
    static let scripts = [
        "strings": """
        GET a => $-1
        SET a 1 XX => $-1
        SET a 1 => +OK
        SET a hello GET => $1 1
        SET a hello EX GET EX 5 => +OK
        SETNX a x => :0
        APPEND a ! => :6
        SETRANGE a 0 J => :6
        STRLEN a => :6
        GETRANGE a 1 -2 => $4 ello
        SUBSTR missing 0 1 => $0
        GETRANGE a x 1 => -ERR
        GETSET a 5 => $6 Jello!
        INCR a => :6
        INCRBY a 4 => :10
        DECR a => :9
        DECRBY a 2 => :7
        INCRBYFLOAT a 0.5 => $3 7.5
        INCR a => -ERR
        GETDEL a => $3 7.5
        MSET b 1 c => -ERR
        MSET b 1 c 2 => +OK
        MSETNX a 0 b 0 => :0
        MGET a b c => *3 $-1 $1 1 $1 2
        MSETNX a 0 d 0 => :1
        """,
        "expiry": """
        TTL a => :-2
        EXPIRE a 1 => :0
        SETEX a 10 v => +OK
        PTTL a => :10000
        PSETEX a 1400 v => +OK
        TTL a => :1
        EXPIRE a 20 LT => :0
        PEXPIRE a 20000 GT => :1
        EXPIRETIME a => :1020
        EXPIREAT a 2000 => :1
        GETEX a => $1 v
        PEXPIRETIME a => :2000000
        PERSIST a => :1
        PERSIST a => :0
        GETEX a EX 7 => $1 v
        TTL a => :7
        PEXPIREAT a 2000 => :1
        EXISTS a => :0
        """,
        "keys": """
        RANDOMKEY => $-1
        SET a 1 => +OK
        RANDOMKEY => $1 a
        HSET h f v => :1
        GET h => -WRONGTYPE
        HGET a f => -WRONGTYPE
        MGET h => *1 $-1
        TYPE a => +string
        TYPE h => +hash
        TYPE x => +none
        TOUCH a a h x => :3
        OBJECT ENCODING a => $3 int
        OBJECT ENCODING h => $8 listpack
        OBJECT REFCOUNT a => :1
        OBJECT IDLETIME a => :0
        OBJECT FREQ a => -ERR
        OBJECT FREQ x => $-1
        RENAME x y => -ERR
        RENAMENX a h => :0
        RENAME a b => +OK
        COPY x y => :0
        COPY b b => -ERR
        COPY h b => :0
        COPY h b DB x => -ERR
        COPY h b REPLACE => :1
        DBSIZE => :2
        KEYS [a-c] => *1 $1 b
        SCAN 0 MATCH h* => *2 $1 0 *1 $1 h
        SCAN x => -ERR
        DEL a b b => :1
        UNLINK h => :1
        """,
        "hashes": """
        HRANDFIELD h => $-1
        HSET h b 2 a => -ERR
        HMSET h b 2 => +OK
        HSET h b 20 a 1 => :1
        HSETNX h a 9 => :0
        HMGET h a x a => *3 $1 1 $-1 $1 1
        HEXISTS h a => :1
        HSTRLEN h b => :2
        HINCRBY h a 2 => :3
        HINCRBYFLOAT h b 0.5 => $4 20.5
        HLEN h => :2
        HKEYS h => *2 $1 a $1 b
        HVALS h => *2 $1 3 $4 20.5
        HSCAN h 0 MATCH a => *2 $1 0 *2 $1 a $1 3
        HSCAN h 0 NOVALUES => *2 $1 0 *2 $1 a $1 b
        HDEL h b x => :1
        HGETALL h => *2 $1 a $1 3
        HRANDFIELD h 5 WITHVALUES => *2 $1 a $1 3
        HRANDFIELD h -1000001 => -TOOLARGE
        """,
        "field expiry": """
        HSETEX h EX 10 FIELDS 2 a 1 b 2 => :1
        HSETEX h FNX FIELDS 2 c 3 a 9 => :0
        HPERSIST h FIELDS 3 b b c => *3 :1 :-1 :-2
        HPTTL h FIELDS 3 a b c => *3 :10000 :-1 :-2
        HPEXPIRE h 1400 NX FIELDS 3 a b c => *3 :0 :1 :-2
        HTTL h FIELDS 1 b => *1 :2
        HEXPIREAT h 2000 FIELDS 1 a => *1 :1
        HEXPIRE h 5 FIELDS 1 b => *1 :1
        HEXPIRETIME h FIELDS 2 a b => *2 :2000 :1005
        HGETEX h PX 7 FIELDS 1 a => *1 $1 1
        HPEXPIRETIME h FIELDS 1 a => *1 :1000007
        HPEXPIREAT h 2000 FIELDS 1 a => *1 :2
        HGETDEL h FIELDS 3 a b b => *3 $-1 $1 2 $-1
        """,
        "records": """
        KV.PUT t a 1 => \(sequencer(1))
        KV.PUT t b 2 => \(sequencer(2))
        KV.PUT t a 1 IF x => -ERR
        KV.GET t a => *2 $1 1 \(sequencer(1))
        KV.GET t a STALE 5 => -ERR
        KV.LIST t LIMIT 1 => *2 $3 k61 *3 $1 a $1 1 \(sequencer(1))
        KV.LIST t CURSOR k61 => *2 $-1 *3 $1 b $1 2 \(sequencer(2))
        KV.LIST t FROM a TO a => *2 $-1 *0
        KV.DEL t a CONTEXT x => -ERR
        KV.DEL t a => :1
        KV.GET t a => $-1
        """,
    ]

    @Test(arguments: scripts.keys.sorted())
    func repliesFollowTheScript(name: String) throws {
        let store = MemoryStore()
        for line in Self.scripts[name]!.split(separator: "\n") {
            let parts = line.split(separator: " => ")
            let reply = try store.run(String(parts[0]))
            #expect(reply.prefix { $0 != " " || reply.first != "-" } == parts[1], "\(line)")
        }
    }

    @Test func everyCommandIsInAScript() throws {
        let lines = Self.scripts.values.flatMap { $0.lowercased().split(separator: "\n") }
        for command in DataCommand.topLevel + ObjectCommands.all {
            let start = command.spec.name.split(separator: "|").joined(separator: " ") + " "
            #expect(lines.contains { $0.hasPrefix(start) }, "\(command.spec.name)")
        }
    }

    @Test func scanKnowsEveryTypeName() throws {
        try withCommand("SCAN 0 TYPE ZSet") { definition, command in
            guard case .scan(let parse) = definition.operation,
                case .page(_, let options) = try parse(command).selection
            else { throw DatabaseError.syntax }
            #expect(options.matchesType(.sortedSet))
            #expect(!options.matchesType(.set) && !options.matchesType(.hash))
        }
    }

    @Test func resp3HasMapsNullsAndNestedPairs() throws {
        let store = MemoryStore()
        #expect(try store.run("HSET h a 1") == ":1")
        #expect(try store.run("HGETALL h", .three) == "%1 $1 a $1 1")
        #expect(try store.run("HGET h b", .three) == "_")
        #expect(try store.run("HRANDFIELD h 1 WITHVALUES", .three) == "*1 *2 $1 a $1 1")
    }
}
