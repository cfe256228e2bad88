// Commands on collections that have pages.

import CollectionCore
import KVBase
import LeaderCommands
import RESP
import RedisCommands
import Testing
import ValueCore

@Suite struct PagedValueTests {
    private let client = Client()

    private func names(_ numbers: Range<Int>) -> [Bytes] { numbers.map { Bytes("name\($0)".utf8) } }

    private func fillHash(_ count: Int = 500) throws {
        try client.run("HSET h", names(0..<count).flatMap { [$0, Bytes("value".utf8)] })
    }

    private var kindOfHash: ValueKind? { client.store.values[Bytes("h".utf8)]?.kind }

    @Test func aHashGetsPagesAndKeepsItsTTLs() throws {
        try client.expect(
            """
            HSETEX h EX 5 FIELDS 1 f 1 => :1
            EXPIRE h 60 => :1
            """)
        #expect(kindOfHash == .hash)
        try fillHash()
        #expect(kindOfHash == .pagedHash)
        try client.expect(
            """
            TTL h => :60
            HINCRBY h f 2 => :3
            HTTL h FIELDS 3 f name1 x => *3 :5 :-1 :-2
            HSETNX h f 9 => :0
            PERSIST h => :1
            RENAME h g => +OK
            COPY g h => :1
            HDEL g f name1 => :2
            HLEN h => :501
            TYPE h => +hash
            GET h => -WRONGTYPE
            COPY g k DB 1 => -ERR
            """)
    }

    @Test func aHashStaysInlineOnRequest() throws {
        client.largeHashes = .inline
        try fillHash()
        #expect(kindOfHash == .hash)
        #expect(
            try client.run("HSET h f", [Bytes(repeating: 1, count: Limits.valueBytesMax)])
                == "-TOOLARGE")
    }

    @Test(arguments: [LargeHashes.paged, .versioned])
    func pagedAndInlineHashesReplyAlike(form: LargeHashes) throws {
        client.largeHashes = form
        let inline = Client()
        inline.largeHashes = .inline
        var generator = SeededRandom(seed: 1)
        let padding = String(repeating: "v", count: form == .paged ? 400 : 3_200)
        func listed(_ client: Client, from start: String) throws -> [Substring] {
            try client.run("KV.LIST h FROM \(start) LIMIT 5").split(separator: " ").filter {
                $0.count != Sequencer.zero.description.count
            }
        }
        for _ in 0..<2_000 {
            let (a, b, ttl) = (
                "f\(generator.below(40))", "f\(generator.below(40))", generator.below(300)
            )
            let lines = [
                "HSET h \(a) \(padding) \(b) 1", "HSETEX h PX \(ttl) FIELDS 1 \(a) \(padding)",
                "HSETEX h FXX KEEPTTL FIELDS 2 \(a) 2 \(b) \(padding)", "HSETNX h \(a) \(padding)",
                "HPEXPIRE h \(ttl) LT FIELDS 2 \(a) \(b)", "HPERSIST h FIELDS 1 \(a)",
                "HINCRBY h \(a) 1",
                "HGETDEL h FIELDS 1 \(a)", "HPTTL h FIELDS 2 \(a) \(b)",
                "HGETEX h PX \(ttl) FIELDS 1 \(a)",
                "HMGET h \(a) \(b)", "HLEN h", "HGETALL h", "HSCAN h 0 NOVALUES", "EXISTS h",
                "PEXPIRE h \(9_000 + ttl)", "PERSIST h", "PTTL h",
            ]
            let line = lines[Int(generator.below(UInt64(lines.count)))]
            #expect(try client.run(line) == inline.run(line), "\(line.prefix(40))")
            #expect(try listed(client, from: a) == listed(inline, from: a))
            client.store.now = client.store.now + generator.below(3)
            inline.store.now = client.store.now
        }
        #expect(kindOfHash == .pagedHash)
    }

    @Test func expiredFieldsAreHiddenAndWritesRemoveThem() throws {
        try fillHash()
        try client.run("HPEXPIRE h 10 FIELDS 499", names(1..<500))
        client.store.now = client.store.now + 11
        try client.expect(
            """
            HLEN h => :1
            HRANDFIELD h -2 => *2 name0 name0
            HRANDFIELD h 5 => *1 name0
            """)
        for number in 0..<70 { try client.run("HSET h name0 \(number)") }
        #expect(client.store.pages.count <= 4)
    }

    @Test func aHashEndsWithItsLastField() throws {
        try fillHash()
        try client.run("HPEXPIRE h 10 FIELDS 500", names(0..<500))
        client.store.now = client.store.now + 11
        try client.expect(
            """
            EXISTS h => :0
            HRANDFIELD h => $-1
            LPUSH h a => :1
            """)
    }

    @Test func aScanReturnsEachLastingMemberOnce() throws {
        try client.run("SADD s", names(0..<1_000))
        var (cursor, seen, calls) = ("0", [Bytes](), 0)
        repeat {
            let reply = try client.run("SSCAN s \(cursor) COUNT 30").split(separator: " ")
            cursor = String(reply[1])
            seen += reply.dropFirst(3).map { Bytes($0.utf8) }
            try client.run("SREM s", names(500 + 10 * calls..<510 + 10 * calls))
            try client.run("SADD s", names(2_000 + 10 * calls..<2_010 + 10 * calls))
            calls += 1
        } while cursor != "0"
        #expect(
            calls > 20 && Set(seen).count == seen.count && Set(seen).isSuperset(of: names(0..<500)))
    }

    @Test func drawsAreDistinctAndPopsLeaveNoPages() throws {
        try client.run("SADD s", names(0..<400))
        #expect(Set(words(try client.run("SRANDMEMBER s 399")).dropFirst()).count == 399)
        #expect(Set(words(try client.run("SPOP s 400")).dropFirst()) == Set(names(0..<400)))
        #expect(client.store.values.isEmpty && client.store.pages.isEmpty)
    }

    @Test func aFieldTakesTheLargestValue() throws {
        let value = Bytes(repeating: 1, count: Limits.valueBytesMax)
        let name = Bytes(repeating: 2, count: CollectionLimits.fieldBytesMax - value.count)
        try fillHash(300)
        #expect(try client.run("HSET h", [name, value]) == ":1")
        #expect(try client.run("HEXPIRE h 9 FIELDS 1", [name]) == "*1 :1")
        #expect(try client.run("HSTRLEN h", [name]) == ":\(value.count)")
        #expect(try client.run("HSET h", [name + [2], value]) == "-TOOLARGE")
    }

    @Test func elementsAndRepliesAreLimited() throws {
        let largest = Bytes(repeating: 1, count: CollectionLimits.elementBytesMax)
        for count in 1...9 { #expect(try client.run("RPUSH l", [largest]) == ":\(count)") }
        for line in ["RPUSH l", "XADD x * f"] {
            #expect(try client.run(line, [largest + [1]]) == "-TOOLARGE")
        }
        for line in ["SADD s", "ZADD z 1"] {
            #expect(try client.run(line, [largest]) == "-TOOLARGE")
        }
        try client.expect(
            """
            LPOP l 9 => -TOOLARGE
            LLEN l => :9
            """)
    }

    @Test func damagedBytesNeverTrap() throws {
        try fillHash(300)
        try client.run("HEXPIRE h 9 FIELDS 100", names(0..<100))
        try client.run("RPUSH l", names(0..<300))
        try client.run("SADD s", names(0..<200))
        try client.run("ZADD z", names(0..<200).flatMap { [Bytes("1".utf8), $0] })
        for _ in 0..<60 { try client.run("XADD x * field value") }
        let lines = [
            "h": [
                "HLEN h", "HRANDFIELD h 2", "HSET h name1 v", "HDEL h name2", "HSCAN h 0",
                "COPY h c",
            ],
            "l": [
                "LRANGE l 90 200", "LPUSH l a", "RPOP l", "LREM l 1 name150", "LSET l 99 a",
                "LTRIM l 9 280",
            ],
            "s": ["SPOP s 3", "SADD s a", "SSCAN s 99999", "SRANDMEMBER s -3"],
            "z": [
                "ZRANK z name9", "ZADD z 2 name7", "ZRANGEBYLEX z [name8 +", "ZPOPMAX z 9",
                "ZCOUNT z 0 1",
            ],
            "x": ["XREVRANGE x + -", "XADD x MAXLEN 9 * f v", "XREAD STREAMS x 0"],
        ].sorted { $0.key < $1.key }
        var generator = SeededRandom(seed: 1)
        func damage(_ bytes: inout Bytes) {
            // Headers and counts are near the start.
            let bound = generator.chance(1, in: 2) ? min(40, bytes.count) : bytes.count
            bytes[Int(generator.below(UInt64(bound)))] = UInt8(truncatingIfNeeded: generator.next())
        }
        let pages = client.store.pages.sorted {
            ($0.key.owner, $0.key.number) < ($1.key.owner, $1.key.number)
        }
        for round in 0..<600 {
            let (name, commands) = lines[round % lines.count]
            let copy = Client()
            var value = try #require(client.store.values[Bytes(name.utf8)])
            if round % 2 == 0 { damage(&value.content) }
            copy.store.setValue(value, of: Bytes(name.utf8))
            for (id, var page) in pages {
                if round % 2 == 1 { damage(&page) }
                copy.store.setPage(id, of: [], to: page)
            }
            for line in commands { try copy.run(line) }
        }
    }
}
