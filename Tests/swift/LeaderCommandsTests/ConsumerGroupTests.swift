// Consumer groups: times, blocking, limits and costs. Tests/integration/test_consumer_groups.py compares the replies
// with those of Redis.

import CollectionCore
import KVBase
import LeaderCommands
import RESP
import Testing
import ValueCore

@Suite struct ConsumerGroupTests {
    private let client = Client()

    private func advance(by milliseconds: UInt64) {
        client.store.now = Timestamp(milliseconds: client.store.now.milliseconds + milliseconds)
    }

    @Test func theLagIsTheNumberOfEntriesLeftToRead() throws {
        try client.run("XGROUP CREATE s g 0 MKSTREAM")
        for id in 1...9 { try client.run("XADD s \(id) f v") }
        try client.run("XREADGROUP GROUP g ann COUNT 1 NOACK STREAMS s >")
        let group = "XINFO GROUPS s => *1 *12 name g consumers :1 pending :0 last-delivered-id"
        try client.expect(
            """
            XTRIM s MAXLEN 3 => :6
            \(group) 1-0 entries-read :1 lag :3
            XREADGROUP GROUP g ann COUNT 1 NOACK STREAMS s > => *1 *2 s *1 *2 7-0 *2 f v
            \(group) 7-0 entries-read :7 lag :2
            XDEL s 8 => :1
            \(group) 7-0 entries-read :7 lag :1
            """)
    }

    @Test func onlyIdleEntriesAreListedAndClaimed() throws {
        try client.run("XGROUP CREATE s g 0 MKSTREAM")
        for id in 1...2 {
            try client.run("XADD s \(id) f v")
            try client.run("XREADGROUP GROUP g ann STREAMS s >")
            advance(by: 100)
        }
        try client.expect(
            """
            XPENDING s g IDLE 101 - + 9 => *1 *4 1-0 ann :200 :1
            XCLAIM s g bob 201 1 2 => *0
            XAUTOCLAIM s g bob 200 0 => *3 0-0 *1 *2 1-0 *2 f v *0
            XCLAIM s g bob 100 2 IDLE 7 JUSTID => *1 2-0
            XPENDING s g - + 9 bob => *2 *4 1-0 bob :0 :2 *4 2-0 bob :7 :1
            XINFO CONSUMERS s g => *2 *8 name ann pending :0 idle :100 inactive :100 *8 name bob pending :2 idle :0 inactive :0
            """)
        // The next leader's clock may be slower.
        client.store.now = Timestamp(milliseconds: 5)
        try client.expect("XPENDING s g - + 1 => *1 *4 1-0 bob :0 :2")
    }

    @Test func aScanForIdleEntriesIsBounded() throws {
        try client.run("XGROUP CREATE s g 0 MKSTREAM")
        for id in 1...30 { try client.run("XADD s \(id) f v") }
        try client.run("XREADGROUP GROUP g ann STREAMS s >")
        try client.expect("XAUTOCLAIM s g bob 1 0 COUNT 2 => *3 21-0 *0 *0")
    }

    @Test(arguments: [
        "XREADGROUP GROUP g c STREAMS s >", "XREADGROUP GROUP g c STREAMS s 0",
        "XAUTOCLAIM s g c 0 0", "XCLAIM s g c 0 1",
    ])
    func aPollingConsumerIsSeenWithOneWritePerSecond(poll: String) throws {
        try client.run("XGROUP CREATE s g 0 MKSTREAM")
        var writingPolls = 0
        for _ in 0..<30 {
            try client.run(poll)
            if client.writeCount > 0 { writingPolls += 1 }
            advance(by: 100)
        }
        #expect(writingPolls == 3)
        try client.expect("XINFO CONSUMERS s g => *1 *8 name c pending :0 idle :1000 inactive :-1")
    }

    /// Below version 8 a consumer has only the one time that older nodes can read.
    @Test(arguments: [(FormatVersion.lowest, 0), (.eighth, 5_000)])
    func anEmptyReadIsNoActivity(version: FormatVersion, inactive: Int) throws {
        client.store.formatVersion = version
        try client.run("XGROUP CREATE s g 0 MKSTREAM")
        try client.run("XADD s 1 f v")
        try client.run("XREADGROUP GROUP g c STREAMS s >")
        advance(by: 5_000)
        try client.run("XREADGROUP GROUP g c STREAMS s >")
        client.store.formatVersion = .highest
        try client.expect(
            "XINFO CONSUMERS s g => *1 *8 name c pending :1 idle :0 inactive :\(inactive)")
    }

    /// A write would wake the other blocked consumers, whose attempts would wake this one again.
    @Test func aRetryThatFindsNothingWritesNothing() throws {
        try client.run("XGROUP CREATE s g 0 MKSTREAM")
        try client.run("XREADGROUP GROUP g c BLOCK 0 STREAMS s >")
        let retry = try #require(client.wait?.retry)
        advance(by: 5_000)
        _ = try client.encodedReply(retry)
        #expect(client.writeCount == 0 && client.wait != nil)
    }

    @Test func commandsWithoutEffectWriteNothing() throws {
        try client.run("XGROUP CREATE s g 0 MKSTREAM")
        try client.run("XGROUP CREATECONSUMER s g c")
        for line in [
            "XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "XACK s g 1", "XAUTOCLAIM s g c 0 0",
            "XCLAIM s g c 0 1 FORCE", "XGROUP CREATE s g 0", "XGROUP DESTROY s h",
            "XGROUP DELCONSUMER s g d", "XGROUP SETID s g 0", "XACK missing g 1",
        ] {
            try client.run(line)
            #expect(client.writeCount == 0, "\(line)")
        }
    }

    @Test(arguments: [
        ("DEL s", "-NOGROUP No such key"), ("SET s v", "-WRONGTYPE"),
        ("XGROUP DESTROY s g", "-NOGROUP No such key"),
        ("XADD s 1 f v", "*1"),
    ])
    func aBlockedReadIsRetried(after change: String, reply: String) throws {
        try client.run("XGROUP CREATE s g 0 MKSTREAM")
        try client.expect("XREADGROUP GROUP g c BLOCK 0 STREAMS s > => *-1")
        let retry = try #require(client.wait?.retry)
        try client.run(change)
        #expect(try client.encodedReply(retry).starts(with: reply.utf8))
    }

    @Test func aStreamWithoutGroupsKeepsItsBytes() throws {
        try client.run("XADD s 1 f v")
        let before = client.store.values[Bytes("s".utf8)]?.content
        try client.run("XGROUP CREATE s g 0")
        for number in 0..<200 { try client.run("XGROUP CREATECONSUMER s g consumer-\(number)") }
        #expect(!client.store.pages.isEmpty)
        try client.run("XGROUP DESTROY s g")
        #expect(client.store.values[Bytes("s".utf8)]?.content == before)
        #expect(client.store.pages.isEmpty)
    }

    @Test func namesAreLimited() throws {
        let longest = String(repeating: "n", count: CollectionLimits.groupNameBytesMax)
        let huge = String(repeating: "n", count: 70_000)
        try client.expect(
            """
            XGROUP CREATE s \(longest) 0 MKSTREAM => +OK
            XGROUP CREATE s \(longest)n 0 => -TOOLARGE
            XADD s 1 f v => 1-0
            XREADGROUP GROUP \(longest) \(longest)n STREAMS s > => -TOOLARGE
            XREADGROUP GROUP \(longest) \(longest) STREAMS s > => *1 *2 s *1 *2 1-0 *2 f v
            XCLAIM s \(longest) \(huge) 0 1 => -TOOLARGE
            XPENDING s \(longest) - + 1 \(huge) => *0
            XGROUP DELCONSUMER s \(longest) \(huge) => :0
            XPENDING s \(huge) => -NOGROUP
            """)
    }

    @Test func pagesAccessedDoNotGrowWithThePendingEntries() throws {
        try client.run("XGROUP CREATE s g 0 MKSTREAM")
        for id in 1...5_002 { try client.run("XADD s \(id) f v") }
        for number in 0..<500 {
            try client.run("XREADGROUP GROUP g c\(number) COUNT 10 STREAMS s >")
        }
        #expect(client.store.pages.count > 400)
        for line in [
            "XREADGROUP GROUP g c7 COUNT 1 STREAMS s >",
            "XREADGROUP GROUP g c7 COUNT 1 STREAMS s 0",
            "XACK s g 2500", "XCLAIM s g c9 0 3000", "XAUTOCLAIM s g c9 0 4000 COUNT 1",
            "XPENDING s g 2000 + 1", "XPENDING s g - + 1 c300", "XINFO GROUPS s", "XINFO STREAM s",
            "XGROUP DELCONSUMER s g c100", "XGROUP SETID s g 0",
        ] {
            #expect(try !client.run(line).hasPrefix("-"), "\(line)")
            #expect(client.store.usage.pageReads + client.writeCount < 50, "\(line)")
        }
        let key = Bytes("s".utf8)
        let value = try #require(client.store.values[key])
        #expect(try CollectionCheck.damage(of: value, key: key) { client.store.pages[$0] } == nil)
        let size = try #require(try client.store.byteCount(of: key, samples: 1_000_000))
        #expect(size >= client.store.pages.values.reduce(0) { $0 + $1.count })
    }
}
