// Rules that name a database, or the channels.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import ShardCore
import Testing

/// All connections belong to the default user, which has no password.
@Suite final class DatabasePermissionTests {
    private let cluster: SimulatedCluster

    init() throws {
        cluster = try .start(
            ClusterConfiguration(smallLimits: true, routerSettings: ["request.deadline": "20s"]))
        try cluster.say(
            "SET k 0, KV.CREATE t, HSET t f v, SELECT 1, SET k 1, SELECT 2, SET k 2, SET l 2")
        try cluster.admin(API.ChangeUser(name: "default", isNew: true))
    }

    deinit { cluster.shutDown() }

    /// Replaces the user's rules with those in `text`, which are written as for kvctl.
    private func allow(_ text: String) throws {
        let removals = try cluster.admin(API.ListUsers()).users[0].rules.map {
            [$0.pattern, String($0.rights.drop { $0 != "@" })]
        }
        let rules = text.split(separator: " ").map { $0.split(separator: "=").map(String.init) }
        try cluster.admin(API.ChangeUser(name: "default", rules: removals + rules))
        try cluster.run(for: .milliseconds(100))
    }

    @Test func aRuleReachesOnlyItsDatabase() throws {
        try allow("*=all@1 l=read@2")
        try cluster.expect(
            "GET k, HGET t f, KV.TABLES, KV.DROP t, KEYS *, DBSIZE, RANDOMKEY, FLUSHDB, SCRIPT FLUSH",
            "NOPERM NOPERM [] NOPERM [] 0 nil NOPERM NOPERM")
        try cluster.expect(
            "SELECT 1, GET k, RPUSH q 1, HGET t f, KV.TABLES, SCAN 0, DBSIZE, RESET, GET k",
            "OK 1 1 nil [] [0 [k q]] 2 RESET NOPERM")
        try cluster.expect(
            "SELECT 2, GET k, MGET l k, GET l, SET l 1, KEYS *, SCAN 0, DBSIZE, RANDOMKEY",
            "OK NOPERM NOPERM 2 NOPERM [l] [0 [l]] 1 l")
        try cluster.expect(
            "SELECT 1, MULTI, SELECT 2, GET k, EXEC, GET k", "OK OK ERR QUEUED EXECABORT 1")
        #expect(try !cluster.say("SELECT 1, INFO keyspace").contains("table_t"))
    }

    @Test func tablesBelongToDatabaseZero() throws {
        try allow("*=all@0")
        try cluster.expect(
            "HGET t f, KV.TABLES, KV.CREATE u, KV.DROP _db1, HGET _db1 k, SELECT 1, GET k",
            "v [t] OK ERR nil OK NOPERM")
    }

    @Test func aFlushNeedsEveryDatabaseThatItEmpties() throws {
        try allow("*=all@1 *=read")
        try cluster.expect(
            "SELECT 2, FLUSHDB, SELECT 1, FLUSHALL, DBSIZE, FLUSHDB, DBSIZE",
            "OK NOPERM OK NOPERM 1 OK 0")
        try allow("*=all@0 *=all@1 *=read")
        try cluster.expect("FLUSHALL, GET k", "NOPERM 0")
        try allow("*=all@0 *=all@1 *=all@2")
        try cluster.expect("FLUSHALL, GET k, SELECT 2, DBSIZE", "OK nil OK 0")
    }

    @Test(arguments: [
        ("", "EVAL_RO return 0", "NOPERM"), ("", "SCRIPT LOAD return", "NOPERM"),
        ("*=read@5", "XREAD BLOCK 1 STREAMS s $, WATCH k, LLEN q, GET k", "NOPERM NOPERM 0 nil"),
        ("*=read@5", "MULTI, LLEN q, EXEC, PING", "OK QUEUED NOPERM PONG"),
        ("*=read,write@5", "SET k v, RPUSH q v, HSET h f v", "NOPERM NOPERM NOPERM"),
        ("*=read,write@5", "MULTI, SET k v, EXEC, PING", "OK QUEUED [NOPERM] PONG"),
        ("*=all@1 *=all@channels", "EVAL return 0", "NOPERM"),
        ("*=all@1 *=write@5", "SELECT 1, COPY k k DB 5", "OK NOPERM"),
    ])
    func creatingADatabaseNeedsAPermission(rules: String, script: String, replies: String) throws {
        try allow(rules)
        try cluster.expect("SELECT 5, \(script)", "OK \(replies)")
        try cluster.declareSharded(5)
    }

    @Test func aReaderOfAllDatabasesCanWaitInANewOne() throws {
        try allow("*=read")
        try cluster.expect("SELECT 5, WATCH k, MULTI, LLEN q, EXEC", "OK OK OK QUEUED [0]")
    }

    @Test func writersCreateADatabaseOrUseADeclaredOne() throws {
        try allow("a*=write")
        try cluster.expect("SELECT 5, SET a v", "OK OK")
        try allow("*=write,create@6 *=read,write@7")
        try cluster.declareSharded(7)
        try cluster.expect("SELECT 6, SET k v, SELECT 7, SET k v", "OK OK OK OK")
    }

    @Test func aCopyNeedsPermissionsInBothDatabases() throws {
        try allow("*=all@1 c*=write@2")
        try cluster.expect(
            "SELECT 1, COPY k k DB 2 REPLACE, COPY k c DB 0, COPY k c DB 2", "OK NOPERM NOPERM 1")
        try cluster.expect("SELECT 2, COPY k stolen DB 1", "OK NOPERM")
        try allow("*=read@1 *=write@2")
        try cluster.expect("SELECT 1, COPY k d, COPY k d DB 2", "OK NOPERM 1")
    }

    @Test func theLeaderChecksAScriptInItsDatabase() throws {
        try allow("*=all@1 l=read@2 news=write@channels")
        func call(_ arguments: String, in database: Int) throws -> String {
            try cluster.eval("return redis.call(\(arguments))", database: database).brief
        }
        #expect(try call("'GET', 'k'", in: 1) == "1")
        #expect(try call("'GET', 'k'", in: 2) == "NOPERM")
        #expect(try call("'GET', 'l'", in: 2) == "2")
        #expect(try call("'SET', 'news', 1", in: 2) == "NOPERM")
        #expect(try call("'PUBLISH', 'k', 1", in: 1) == "NOPERM")
        #expect(try call("'PUBLISH', 'news', 1", in: 2) == "0")
    }

    @Test func channelsBelongToNoDatabase() throws {
        try allow("*=all")
        let other = cluster.connect()
        try cluster.say("SUBSCRIBE news", on: other)
        try cluster.say("SUBSCRIBE k", on: cluster.connect())
        try allow("*=all@0 *=all@1 n*=all@channels")
        try cluster.expect(
            "SELECT 1, PUBLISH k v, SUBSCRIBE k, PUBSUB NUMSUB k, PUBSUB CHANNELS, PUBSUB NUMSUB news",
            "OK NOPERM NOPERM NOPERM [news] [news 1]")
        try cluster.expect("SELECT 2, GET news, PUBLISH news v", "OK NOPERM 1")
    }

    @Test func waitingCommandsAreCheckedAgainInTheirDatabase() throws {
        try allow("*=all@1")
        let worker = try PendingPipeline("SELECT 1, BLPOP q 0", cluster)
        try allow("*=read,write@1")
        #expect(worker.replies == nil)
        var write: PendingPipeline?
        try cluster.withoutNodes {
            write = try PendingPipeline("SELECT 1, SET k v", cluster)
            try allow("*=all@0 *=all@2")
        }
        #expect(worker.replies == "OK NOPERM")
        #expect(write?.replies == "OK TRYAGAIN")
    }

    @Test func rulesAreListedWithTheirScopes() throws {
        try allow("*=read *=all@1 a=write@1 n=all@channels")
        let rights = try cluster.admin(API.ListUsers()).users[0].rules.map(\.rights)
        #expect(rights == ["read", "all@1", "write@1", "all@channels"])
        try cluster.expect(
            "ACL LIST",
            "[user default on nopass %R~* resetchannels &n +@all (db=1 ~* %W~a +@all)]")
        for rights in ["all@16", "all@", "@2"] {
            #expect(throws: DatabaseError.self) {
                try cluster.admin(API.ChangeUser(name: "default", rules: [["*", rights]]))
            }
        }
    }
}
