// What SLOWLOG remembers.

import KVBase
import LeaderCommands
import Testing
import WireProtocol

@testable import RouterCore

@Suite struct SlowLogTests {
    private func entry(_ time: UInt64) -> SlowLog.Entry {
        SlowLog.Entry(
            endedAt: time, took: .seconds(1), command: "hget", address: "10.0.0.1:4000",
            clientName: [])
    }

    @Test func theLastOnesAreKeptWithNumbersThatGoOn() {
        var log = SlowLog()
        for time in 0..<200 { log.add(entry(UInt64(time))) }
        #expect(log.entries.map(\.number) == Array(72..<200))
        #expect(log.entries.last?.endedAt == 199)
        log.clear()
        #expect(log.entries.isEmpty)
        log.add(entry(7))
        #expect(log.entries.map(\.number) == [200])
    }

    // MARK: Executing and waiting

    private var host = TestHost { $0.slowRequest = .milliseconds(50) }

    /// The executed and waited milliseconds of each entry, after its command.
    private var times: [String] {
        host.router.slowLog.entries.map { entry in
            let parts = [entry.executed, entry.waited].compactMap { $0 }
            return parts.reduce(entry.command) { "\($0) \($1.count / 1_000_000)" }
        }
    }

    /// Sends the commands as one request, which stays unanswered for 100 ms. Returns its token.
    private func hold(_ commands: String...) throws -> UInt32 {
        host.isHolding = true
        host.connect().send(commands)
        host.run()
        host.wait(.milliseconds(100))
        let frame = try #require(host.sentFrames.last)
        return frame.withUnsafeBytes { UInt32(littleEndian: $0.loadUnaligned(as: UInt32.self)) }
    }

    private func report(_ milliseconds: UInt64, isExecution: Bool, for token: UInt32) throws {
        var writer = ByteWriter()
        RequestCost(token: token, time: .milliseconds(milliseconds), isExecution: isExecution)
            .encode(into: &writer)
        try writer.bytes.withUnsafeBytes { try host.router.receiveCosts(from: NodeID(1), $0) }
    }

    private func answerProgram(_ token: UInt32, replyCount: Int) throws {
        var result = ProgramResult()
        result.replies = Array(repeating: Bytes(":1\r\n".utf8), count: replyCount)
        try TestStore.Result(payload: result.encode()).response(token: token).withUnsafeBytes {
            try host.router.receiveResponses(from: NodeID(1), $0)
        }
    }

    @Test func aShareOfAFrameOrLogEntryIsNotExecution() throws {
        try report(70, isExecution: false, for: try hold("SET a 1"))
        host.deliverResponse(0)
        #expect(times == ["set 0 100"])
    }

    @Test func nodesThatReportNoCostsLeaveItUnknown() throws {
        _ = try hold("SET a 1")
        host.deliverResponse(0)
        #expect(times == ["set"])
    }

    @Test(arguments: [(30, "60 40"), (3_000, "100 0")] as [(UInt64, String)])
    func attemptsAddUpToAtMostTheDuration(milliseconds: UInt64, expected: String) throws {
        let token = try hold("SCARD a")
        for _ in 0..<2 { try report(milliseconds, isExecution: true, for: token) }
        try answerProgram(token, replyCount: 1)
        #expect(times == ["scard \(expected)"])
    }

    @Test func theCommandsOfAPipelineShowTheTimeOfAll() throws {
        let token = try hold("SCARD a", "SINTERCARD 2 a b")
        try report(80, isExecution: true, for: token)
        try answerProgram(token, replyCount: 2)
        #expect(times == ["scard 80 20", "sintercard 80 20"])
    }

    @Test func soDoThoseOfATransaction() throws {
        let token = try hold("MULTI", "SCARD a", "SINTERCARD 2 a b", "EXEC")
        try report(80, isExecution: true, for: token)
        try answerProgram(token, replyCount: 2)
        #expect(times.sorted() == ["exec 80 20", "scard 80 20", "sintercard 80 20"])
    }

    // MARK: Keys and scripts

    @Test func evaluatedCommandsShowTheirFirstKeyAndScriptsTheirDigest() throws {
        let digest = Bytes("return".utf8).withUnsafeBytes {
            String(decoding: ScriptCommands.text(ofDigest: host.sha1($0)), as: UTF8.self)
        }
        let long = String(repeating: "k", count: 100)
        let token = try hold(
            "LLEN \(long)", "SUNIONSTORE d a b", "EVAL return 1 e",
            "EVALSHA \(digest.uppercased()) 1 f", "EVAL return 0")
        try answerProgram(token, replyCount: 5)
        let entries = host.router.slowLog.entries
        #expect(
            entries.map(\.key)
                == [String(long.prefix(64)), "d", "e", "f", ""].map { Bytes($0.utf8) })
        #expect(entries.map(\.script) == ["", "", digest, digest, digest])
        #expect(
            host.exchange(host.connect(), "SLOWLOG GET 2").last?.contains("f script \(digest)")
                == true)
    }

    @Test mutating func theKeysOfEvaluatedCommandsAreRedactedToo() throws {
        host = TestHost {
            ($0.slowRequest, $0.redactsKeys) = (.milliseconds(50), true)
        }
        try answerProgram(try hold("SADD secret a"), replyCount: 1)
        #expect(host.router.slowLog.entries.map(\.key) == [Bytes("(redacted)".utf8)])
    }
}
