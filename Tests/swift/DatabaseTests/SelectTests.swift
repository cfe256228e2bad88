import AdminAPI
import ClusterSimulator
import KVBase
import ShardCore
import Testing

@Suite final class SelectTests {
    private let cluster: SimulatedCluster

    init() throws { cluster = try .start(ClusterConfiguration(routers: 2)) }
    deinit { cluster.shutDown() }

    @Test func databasesAreSeparate() throws {
        try cluster.expect(
            "SET k 0, SELECT 1, GET k, SET k 1, SELECT 15, MSET k 15 l 15", "OK OK nil OK OK OK")
        try cluster.expect(
            "SELECT 1, KEYS *, SELECT 15, DBSIZE, SCAN 0, SELECT 16, SELECT -1, SELECT x, GET k, RESET, GET k",
            "OK [k] OK 2 [0 [k l]] ERR ERR ERR 15 RESET 0", router: 1)
        try cluster.expect("CONFIG GET databases", "[databases 16]")
        #expect(try cluster.say("SELECT 7, CLIENT INFO").split(separator: " ").contains("db=7"))
        #expect(throws: DatabaseError.self) {
            try cluster.admin(API.Split(table: "_db15", at: "l"))
        }
    }

    @Test func selectDoesNotFailOnARouterWithoutAMap() throws {
        cluster.controllers[0].crash()
        cluster.routers[0].restart()
        try cluster.run(for: .seconds(1))
        let client = cluster.connect()
        try cluster.expect("SELECT 3", "OK", on: client)
        cluster.controllers[0].start()
        try cluster.waitUntilSettled()
        try cluster.expect("SET k v, SELECT 0, GET k", "OK OK nil", on: client)
    }

    @Test func readsCreateNoDatabaseAndSeeNoTables() throws {
        try cluster.say("KV.CREATE t")
        try cluster.expect(
            "HSET t f v, SELECT 2, EXISTS t, HGET t f, HGETALL t, DEL t, KEYS *, SCAN 0, DBSIZE, RANDOMKEY, KV.TABLES, FLUSHDB",
            "1 OK 0 nil [] 0 [] [0 []] 0 nil [] OK")
        #expect(cluster.shards(of: 2).isEmpty)
    }

    @Test func hashesOutsideDatabaseZeroNeverBecomeTables() throws {
        try cluster.expect("KV.CREATE t, HSET t f table, EXPIRE t 99", "OK 1 WRONGTYPE")
        let large = String(repeating: "x", count: 100_000)
        try cluster.expect(
            "SELECT 1, HSET t f \(large), HSET u f \(large), HSET u g \(large)", "OK 1 1 1")
        try cluster.run(for: .seconds(2))
        try cluster.expect(
            "SELECT 1, HSET u h 1, EXPIRE u 99, RENAME u v, KV.CREATE w, KV.PUT t f v, KV.DEL t f, KV.DROP t, DEL t",
            "OK 1 1 OK ERR ERR ERR ERR 1")
        try cluster.expect("KV.TABLES, HGET t f, KEYS _db*", "[t] table []")
    }

    @Test func onlyCopyCrossesDatabases() throws {
        try cluster.expect(
            "SET k v, COPY k k DB 0, COPY k k DB 16, COPY k k DB 4, COPY k k DB 4, MOVE k 4, SELECT 4, GET k",
            "OK ERR ERR 1 0 ERR OK v")
        try cluster.expect(
            "KV.CREATE t, HSET t f v, SELECT 4, COPY k t DB 0 REPLACE", "OK 1 OK WRONGTYPE")
        try cluster.expect(
            "MULTI, SELECT 0, SELECT 4, SET k w, EXEC, GET k", "OK QUEUED ERR QUEUED EXECABORT v")
        try cluster.expect(
            "WATCH k, SELECT 4, MULTI, SET k w, EXEC, GET k", "OK OK OK QUEUED ERR v")
        try cluster.expect(
            "WATCH k, SELECT 4, SET k w, SELECT 0, MULTI, GET k, EXEC", "OK OK OK OK OK QUEUED [v]")
    }

    @Test func aShardedDatabaseRequiresOneSlotEvenWithinAShard() throws {
        try cluster.declareSharded(3)
        // Slots 3300 and 3168 are both in the first shard.
        for command in [
            "MSETNX b 1 f 1", "RENAME b f", "WATCH b f",
        ] {
            try cluster.expect("SELECT 3, \(command)", "OK CROSSSLOT")
        }
        for command in ["MSET b 1 f 1", "MGET b f", "DEL b f"] {
            try cluster.expect("SELECT 3, MULTI, \(command), EXEC", "OK OK QUEUED CROSSSLOT")
        }
        try cluster.expect(
            "SELECT 3, MULTI, SET b 1, SET f 1, EXEC, WATCH b, MULTI, SET f 1, EXEC, DBSIZE",
            "OK OK QUEUED QUEUED CROSSSLOT OK OK QUEUED CROSSSLOT 0")
        for tag in ["a", "b", "c", "d"] {
            try cluster.expect(
                "SELECT 3, MSET x{\(tag)} 1 y{\(tag)} 2, MULTI, INCR x{\(tag)}, DEL y{\(tag)}, EXEC, RENAME x{\(tag)} \(tag)",
                "OK OK OK QUEUED QUEUED [2 1] OK")
        }
        try cluster.expect(
            "SELECT 3, KEYS *, SCAN 0, DBSIZE, FLUSHDB, DBSIZE", "OK [a b c d] [0 [a b c d]] 4 OK 0"
        )
    }
}

@Suite struct DatabaseOptionTests {
    @Test func slotsAreThoseOfRedisCluster() {
        func slot(_ key: String) -> UInt16 { Bytes(key.utf8).withUnsafeBytes(HashSlot.of) }
        // The first is the check value of CRC-16/XMODEM.
        #expect(["123456789", "", "b", "f"].map(slot) == [0x31C3, 0, 3_300, 3_168])
        #expect(["x{b}y{f}", "}{b}", "x{{b}}"].map(slot) == ["b", "b", "{b"].map(slot))
        #expect(![slot(""), slot("b")].contains(slot("{}{b}")))
    }

    @Test func aGrowingHashStaysAHash() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        for field in 0..<3 {
            try cluster.say("HSET h \(field) \(String(repeating: "x", count: 100_000))")
            try cluster.run(for: .seconds(1))
        }
        try cluster.expect("EXPIRE h 99, KV.CREATE t, HSET t f v, KV.TABLES", "1 OK 1 [t]")
    }
}
