// Every native command, from its arguments to its reply.

import CollectionCore
import KVBase
import LeaderCommands
import RESP
import RedisCommands
import Testing
import ValueCore

@Suite struct CommandTests {
    /// For `Client.expect`, starting at Unix second 1000.
    static let scripts = [
        "salvage": """
        RPUSH l a b => :2
        SET s v => +OK
        KV.SALVAGE l copy 0 => *2 0 :2
        LRANGE copy 0 -1 => *2 a b
        KV.SALVAGE l copy 0 => -ERR
        KV.SALVAGE l l .0 => -ERR
        KV.SALVAGE l other 1 => -ERR
        KV.SALVAGE l other .0..1 => -ERR
        KV.SALVAGE l other .4294967295.7 => *2 0 :0
        KV.SALVAGE l s .0 => -WRONGTYPE
        KV.SALVAGE s other 0 => -WRONGTYPE
        KV.SALVAGE missing other 0 => -ERR
        """,
        "lists": """
        LPUSHX l a => :0
        RPUSH l b c b => :3
        LPUSH l a => :4
        RPUSHX l d => :5
        LLEN l => :5
        LINDEX l -2 => b
        LPOS l b RANK -1 COUNT 0 => *2 :3 :1
        LPOS l b RANK 0 => -ERR
        LSET l 5 x => -ERR
        LSET l 0 z => +OK
        LINSERT l AFTER c y => :6
        LREM l -1 b => :1
        LRANGE l 0 -1 => *5 z b c y d
        EXPIRE l 9 => :1
        LTRIM l 1 -1 => +OK
        RPOPLPUSH l l => d
        TTL l => :9
        LMOVE l m LEFT RIGHT => d
        BLMOVE l m RIGHT LEFT 0 => y
        BRPOPLPUSH l m 0 => c
        LMPOP 2 x m RIGHT COUNT 2 => *2 m *2 d y
        BLMPOP 0 1 m LEFT => *2 m *1 c
        EXISTS m => :0
        RPUSH l 1 2 3 => :4
        BLPOP x l 0 => *2 l b
        BRPOP l 0 => *2 l 3
        RPOP l => 2
        LPOP l 5 => *1 1
        LPOP l 5 => *-1
        SET s v => +OK
        LPOP s x => -ERR
        LPOP s => -WRONGTYPE
        """,
        "sets": """
        SADD a 10 9 9 -1 => :3
        SMEMBERS a => *3 -1 9 10
        SADD b 9 x 10 => :3
        SSCAN b 0 MATCH [0-9x] => *2 0 *2 9 x
        SCARD b => :3
        SISMEMBER a x => :0
        SMISMEMBER b x y => *2 :1 :0
        SUNION a b => *4 -1 10 9 x
        SINTER a b => *2 9 10
        SDIFF a b => *1 -1
        SINTERCARD 2 a b LIMIT 1 => :1
        SUNIONSTORE c a b => :4
        SINTERSTORE c a missing => :0
        EXISTS c => :0
        SDIFFSTORE a a b => :1
        SRANDMEMBER a -2 => *2 -1 -1
        SRANDMEMBER a 2 => *1 -1
        SRANDMEMBER a -9223372036854775807 => -TOOLARGE
        SMOVE b c x => :1
        SPOP c => x
        SREM b 9 y => :1
        SPOP b 3 => *1 10
        """,
        "sorted sets": """
        ZADD z 1 a 2.5 b inf c => :3
        ZADD z GT CH 0 a 3 b => :1
        ZADD z INCR -inf c => -ERR
        ZINCRBY z 0.1 a => 1.1
        ZCARD z => :3
        ZSCORE z c => inf
        ZMSCORE z b x => *2 3 $-1
        ZRANK z c => :2
        ZREVRANK z nobody WITHSCORE => *-1
        ZRANK z c WITHSCORES => -ERR
        ZRANK z c WITHSCORE x => -ERR
        ZREVRANK z c => :0
        ZCOUNT z (1.1 +inf => :2
        ZRANGE z +inf 0 BYSCORE REV LIMIT 1 1 WITHSCORES => *2 b 3
        ZREVRANGE z 0 1 => *2 c b
        ZRANGEBYSCORE z -inf (3 => *1 a
        ZREVRANGEBYSCORE z 3 1 => *2 b a
        ZSCAN z 0 MATCH b => *2 0 *2 b 3
        ZRANGESTORE y z 0 1 => :2
        SADD s b d => :2
        ZUNION 2 y s WEIGHTS 1 2 WITHSCORES => *6 a 1.1 d 2 b 5
        ZINTER 2 y s AGGREGATE MIN WITHSCORES => *2 b 1
        ZDIFF 2 z y => *1 c
        ZINTERCARD 2 z y => :2
        ZINTERSTORE x 2 z s => :1
        ZRANDMEMBER x -2 WITHSCORES => *4 b 4 b 4
        ZDIFFSTORE x 2 z s => :2
        ZUNIONSTORE x 2 z s => :4
        ZPOPMIN x => *2 d 1
        ZPOPMAX x 1 => *2 c inf
        BZPOPMIN x 0 => *3 x a 1.1
        BZPOPMAX x 0 => *3 x b 4
        ZMPOP 2 x y MAX => *2 y *1 *2 b 3
        BZMPOP 0 1 y MIN COUNT 9 => *2 y *1 *2 a 1.1
        ZREMRANGEBYSCORE z 3 3 => :1
        ZREMRANGEBYRANK z -1 -1 => :1
        ZREM z a b => :1
        ZADD z 0 a 0 b 0 c => :3
        ZRANGEBYLEX z (a + => *2 b c
        ZREVRANGEBYLEX z [b - => *2 b a
        ZLEXCOUNT z [a (c => :2
        ZREMRANGEBYLEX z - + => :3
        """,
        "consumer groups": """
        XGROUP CREATE s g 0 => -ERR
        XGROUP CREATE s g $ MKSTREAM ENTRIESREAD 0 => +OK
        XGROUP CREATE s g 0 => -BUSYGROUP
        XGROUP CREATECONSUMER s g bob => :1
        XADD s 1 f a => 1-0
        XADD s 2 f b => 2-0
        XREADGROUP GROUP h ann STREAMS s > => -NOGROUP
        XREADGROUP GROUP g ann COUNT 1 BLOCK 5 STREAMS s > => *1 *2 s *1 *2 1-0 *2 f a
        XINFO GROUPS s => *1 *12 name g consumers :2 pending :1 last-delivered-id 1-0 entries-read :1 lag :1
        XCLAIM s g bob 0 2 IDLE 9 TIME 999000 RETRYCOUNT 4 FORCE JUSTID LASTID 2 => *1 2-0
        XPENDING s g => *4 :2 1-0 2-0 *2 *2 ann 1 *2 bob 1
        XPENDING s g IDLE 5 - + 9 bob => *1 *4 2-0 bob :1000 :4
        XDEL s 1 => :1
        XREADGROUP GROUP g ann STREAMS s 0 => *1 *2 s *1 *2 1-0 *-1
        XAUTOCLAIM s g ann 0 - COUNT 5 => *3 0-0 *1 *2 2-0 *2 f b *1 1-0
        XACK s g 2 3 => :1
        KV.XRESTORE s g 2 7 CONSUMER eve 999999 PENDING 1 eve 5 3 => +OK
        XINFO CONSUMERS s g => *3 *8 name ann pending :0 idle :0 inactive :0 *8 name bob pending :0 idle :0 inactive :0 *8 name eve pending :1 idle :1 inactive :1
        XGROUP DELCONSUMER s g eve => :1
        XGROUP SETID s g 0 ENTRIESREAD 1 => +OK
        XREADGROUP GROUP g ann NOACK STREAMS s > => *1 *2 s *1 *2 2-0 *2 f b
        XPENDING s g => *4 :0 $-1 $-1 *-1
        XGROUP DESTROY s g => :1
        """,
        "streams": """
        XADD s NOMKSTREAM * f v => $-1
        XADD s 5-* f 1 => 5-0
        XADD s 5 f 2 => -ERR
        XADD s * f 2 => 1000000-0
        XADD s MAXLEN 2 * f 3 => 1000000-1
        XRANGE s - + COUNT 1 => *1 *2 1000000-0 *2 f 2
        XREVRANGE s + (1000000-0 => *1 *2 1000000-1 *2 f 3
        XREAD STREAMS x s 0 1000000 => *1 *2 s *1 *2 1000000-1 *2 f 3
        XSETID s 7 => -ERR
        XDEL s 1000000-1 9 => :1
        XSETID s 1000000-0 => -ERR
        XINFO STREAM s => *20 length :1 radix-tree-keys :0 radix-tree-nodes :0 last-generated-id 1000000-1 max-deleted-entry-id 1000000-1 entries-added :3 recorded-first-entry-id 1000000-0 groups :0 first-entry *2 1000000-0 *2 f 2 last-entry *2 1000000-0 *2 f 2
        XINFO STREAM s FULL COUNT 0 => *18 length :1 radix-tree-keys :0 radix-tree-nodes :0 last-generated-id 1000000-1 max-deleted-entry-id 1000000-1 entries-added :3 recorded-first-entry-id 1000000-0 entries *1 *2 1000000-0 *2 f 2 groups *0
        XINFO STREAM s COUNT 1 => -ERR
        XINFO STREAM x => -ERR
        XTRIM s MINID ~ 2000000 => :1
        XLEN s => :0
        TYPE s => +stream
        XSETID s 18446744073709551615-18446744073709551615 => +OK
        XADD s * f v => -ERR
        """,
        "sorting": """
        RPUSH l 10 9 1.5 => :3
        SORT l => *3 1.5 9 10
        SORT_RO l ALPHA DESC LIMIT 0 2 => *2 9 10
        SORT l BY nosort GET # STORE m => :3
        LRANGE m 0 -1 => *3 10 9 1.5
        SORT l BY w_* => -ERR
        SORT_RO l STORE m => -ERR
        """,
        "strings": """
        SETBIT a 1 1 => :0
        GETBIT a 1 => :1
        SETBIT a 8388608 1 => -TOOLARGE
        BITFIELD a SET u4 #1 1 OVERFLOW FAIL INCRBY i8 0 100 => *2 :0 $-1
        BITFIELD_RO a GET i2 1 => *1 :-2
        BITCOUNT a 2 -1 BIT => :1
        BITPOS a 1 2 7 BIT => :7
        MSET b ! c monday d today => +OK
        BITOP OR a a b => :1
        GET a => a
        LCS c d => oday
        LCS c d IDX MINMATCHLEN 2 => *4 matches *1 *2 *2 :3 :5 *2 :2 :4 len :4
        """,
    ]

    private static let lines = scripts.keys.sorted().map { name in
        scripts[name]!.split(separator: "\n").map { String($0.split(separator: " => ")[0]) }
    }

    @Test(arguments: scripts.keys.sorted())
    func repliesFollowTheScript(name: String) throws { try Client().expect(Self.scripts[name]!) }

    @Test func everyCommandIsInAScript() {
        let names = Set(
            Self.lines.joined().flatMap { line in
                [1, 2].map {
                    line.lowercased().split(separator: " ").prefix($0).joined(separator: "|")
                }
            })
        #expect(LeaderCommands.native.map(\.spec.name).filter { !names.contains($0) } == [])
    }

    @Test func extremeArgumentsAreAnswered() throws {
        let extremes = ["\(Int64.min)", "\(-Int64.max)", "\(Int64.max)", "0", ""].map {
            Bytes($0.utf8)
        }
        for script in Self.lines {
            let client = Client()
            for line in script {
                let arguments = words(line)
                let nameLength = line.hasPrefix("XINFO") || line.hasPrefix("XGROUP") ? 2 : 1
                var variants = arguments.indices.dropFirst(nameLength - 1).map {
                    Array(arguments[...$0])
                }
                for position in arguments.indices.dropFirst(nameLength) {
                    variants += extremes.map {
                        arguments[..<position] + [$0] + arguments[(position + 1)...]
                    }
                }
                for variant in variants {
                    let copy = Client()
                    for (key, value) in client.store.values { copy.store.setValue(value, of: key) }
                    var parser = ReplyParser()
                    try copy.encodedReply(variant).withUnsafeBytes { parser.append($0) }
                    #expect(try parser.next() != nil && parser.next() == nil, "\(line)")
                }
                try client.run(line)
            }
        }
    }

    @Test func resp3HasSetsMapsAndDoubles() throws {
        let client = Client()
        client.version = .three
        try client.expect(
            """
            SADD s a => :1
            SMEMBERS s => ~1 a
            ZADD z 1 a 2 b => :2
            ZRANGE z 0 0 WITHSCORES => *1 *2 a ,1
            ZPOPMIN z => *2 a ,1
            ZPOPMIN z 1 => *1 *2 b ,2
            XADD x 1 f v => 1-0
            XREAD STREAMS x 0 => %1 x *1 *2 1-0 *2 f v
            BLPOP l 1 => _
            """)
    }

    @Test func blockingCommandsSayWhatTheyWaitFor() throws {
        let client = Client()
        #expect(try client.run("BLMPOP 1 2 a b LEFT") == "*-1")
        #expect(client.wait?.keys == words("a b") && client.wait?.role == .pop(.list))
        try client.run("XADD s 7-1 f v")
        #expect(try client.run("XREAD BLOCK 5 STREAMS s t $ $") == "*-1")
        #expect(client.wait?.retry == words("XREAD BLOCK 5 STREAMS s t 7-1 0-0"))
        #expect(client.wait?.role == .reader)
        try client.run("XREAD STREAMS s $")
        #expect(client.wait == nil)
    }

    @Test(
        arguments: [
            ("BLPOP a 0.25", 250), ("BZMPOP 0 1 a MIN", 0), ("BRPOP a 0.00001", 1),
            ("XREAD BLOCK 7 STREAMS s 0", 7), ("XREAD STREAMS s 0", nil),
        ] as [(String, UInt64?)])
    func timeoutsAreInTheArguments(line: String, milliseconds: UInt64?) throws {
        let timeout = try withParsed(words(line)) { try LeaderCommands.find($0)?.timeout?($0) }
        #expect(timeout == milliseconds.map(Nanoseconds.milliseconds))
    }

    @Test(
        arguments: [
            ("bLpOp a b 0", [1, 2]), ("ZUNIONSTORE d 2 a b WEIGHTS 1 2", [1, 3, 4]),
            ("LMPOP 9 a LEFT", []), ("XREAD COUNT 1 STREAMS a b 0 0", [4, 5]),
            ("SORT a LIMIT 0 1 STORE b", [1, 6]), ("BITOP NOT a b", [2, 3]),
            ("Object Encoding a", [2]),
            ("object|encoding a b", nil), ("OBJECT", nil), ("SCAN 0", nil), ("KV.GET t a", nil),
        ] as [(String, [Int]?)])
    func commandsAndTheirKeysAreFound(line: String, keys: [Int]?) throws {
        #expect(
            try withParsed(words(line)) { LeaderCommands.find($0)?.spec.keyPositions(of: $0) }
                == keys)
    }

    @Test func commandsWithoutEffectWriteNothing() throws {
        let client = Client()
        for line in ["RPUSH l a", "SADD s a", "ZADD z 1 a", "XADD x 1 f v", "HSET h f v"] {
            try client.run(line)
        }
        for line in [
            "LREM l 0 b", "LTRIM l 0 -1", "LPOP l 0", "LTRIM no 1 0", "SADD s a", "SREM s b",
            "SPOP no",
            "ZADD z 1 a", "ZADD no XX 1 a", "ZREMRANGEBYSCORE z 2 3", "XTRIM x MAXLEN 1",
            "XDEL x 2",
            "XTRIM no MAXLEN 0", "HDEL h g", "DEL no", "SINTERSTORE no s no", "RENAME l l",
        ] {
            try client.run(line)
            #expect(client.writeCount == 0, "\(line)")
        }
    }
}
