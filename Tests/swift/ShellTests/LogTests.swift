import Glibc
import KVBase
import TestKit
import Testing
import Threads

@testable import SystemdSupport

/// What `body` writes to the log, by a pipe.
private func written(
    _ format: Log.Format, level: LogLevel = .info, burst: Int = 0, _ body: (Log) -> Void
) -> String {
    var ends: [Int32] = [0, 0]
    precondition(pipe(&ends) == 0)
    body(Log(program: "kvtest", format: format, level: level, burst: burst, descriptor: ends[1]))
    close(ends[1])
    var text: [UInt8] = []
    var buffer = [UInt8](repeating: 0, count: 4096)
    while case let count = read(ends[0], &buffer, buffer.count), count > 0 {
        text.append(contentsOf: buffer[..<count])
    }
    close(ends[0])
    return String(decoding: text, as: UTF8.self)
}

@Suite struct LogTests {
    @Test func jsonLinesEscape() {
        let text = written(.json) { log in
            log.component("raft").warning(
                "said \"no\"\n", [LogField("term", 7), LogField("path", "a\\b\u{1}")])
        }
        #expect(text.hasPrefix("{\"time\":\"20"))
        let expected =
            "Z\",\"level\":\"warning\",\"program\":\"kvtest\",\"component\":\"raft\""
            + ",\"message\":\"said \\\"no\\\"\\n\",\"term\":\"7\""
            + ",\"path\":\"a\\\\b\\u0001\"}\n"
        #expect(text.hasSuffix(expected))
    }

    @Test func withoutJournalMessagesAreLinesOfJSON() throws {
        var ends: [Int32] = [0, 0]
        precondition(pipe(&ends) == 0)
        let log = Log(
            program: "kvtest", format: .journal, level: .info, burst: 0, descriptor: ends[1],
            journalSocket: "/nowhere/socket")
        log.component("x").info("still told")
        close(ends[1])
        var buffer = [UInt8](repeating: 0, count: 4096)
        let count = read(ends[0], &buffer, buffer.count)
        close(ends[0])
        let lines = String(decoding: buffer[..<count], as: UTF8.self).split(separator: "\n")
        try #require(lines.count == 2)
        #expect(lines[0].contains("\"level\":\"warning\""))
        #expect(lines[0].contains("journald is not available"))
        #expect(lines[1].contains("\"message\":\"still told\""))
    }

    /// As a container's log whose driver hangs.
    @Test func whoReadsNothingHoldsUpNobody() throws {
        var ends: [Int32] = [0, 0]
        precondition(pipe(&ends) == 0)
        let log = Log(program: "kvtest", format: .json, burst: 0, descriptor: ends[1])
        let isDone = Latch<Void>()
        let writer = try NamedThread(name: "writer") {
            for _ in 0..<1_000 { log.component("x").info(String(repeating: "m", count: 5_000)) }
            isDone.open(())
        }
        #expect(isDone.wait(.seconds(10)) != nil)
        #expect(log.count(.info) > 0 && log.countLeftOut(.info) > 900)
        // Lets a writer go that waits all the same.
        close(ends[0])
        writer.join()
        close(ends[1])
    }

    @Test(
        .enabled(if: getpagesize() == 4_096, "A pipe of two pages must be full after two writes."))
    func aTruncatedLineDoesNotRunIntoTheNext() {
        var ends: [Int32] = [0, 0]
        precondition(pipe(&ends) == 0)
        defer { for end in ends { close(end) } }
        let capacity = 8_192
        let setPipeSize: Int32 = 1_031  // F_SETPIPE_SZ, which Glibc does not export.
        precondition(fcntl(ends[1], setPipeSize, Int32(capacity)) == Int32(capacity))
        var buffer = [UInt8](repeating: 0, count: capacity)
        func drained() -> String {
            let count = read(ends[0], &buffer, capacity)
            return String(decoding: buffer[..<count], as: UTF8.self)
        }
        let log = Log(program: "kvtest", format: .json, burst: 0, descriptor: ends[1])
        log.component("x").info("first")
        log.component("x").info(String(repeating: "m", count: 5_000))
        log.component("x").info("dropped")
        #expect(log.countLeftOut(.info) == 2)
        var text = drained()
        log.component("x").info("last")
        text += drained()
        let lines = text.split(separator: "\n")
        #expect(lines.count == 3)
        #expect(lines.last?.hasPrefix("{\"time\"") == true)
        #expect(lines.last?.hasSuffix("\"message\":\"last\"}") == true)
    }

    @Test func aJournalWithoutRoomIsNotWaitedFor() throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/socket"
        let journal = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue), 0)
        defer { close(journal) }
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: Bytes(path.utf8)) }
        let status = withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(journal, $0, socklen_t(MemoryLayout<sockaddr_un>.size))
            }
        }
        try #require(status == 0)
        let probe = try #require(LogSpace.probe(of: path))
        defer { close(probe) }
        #expect(LogSpace.isThere(at: probe))
        let client = try #require(LogSpace.probe(of: path))
        defer { close(client) }
        while send(client, "m", 1, Int32(MSG_DONTWAIT)) == 1 {}
        #expect(!LogSpace.isThere(at: probe))
    }

    @Test func textIsOneLine() {
        let text = written(.text) { log in
            log.component("disk").error(
                "two\nlines", [LogField("path", "/a b"), LogField("code", 5)])
        }
        #expect(text.hasSuffix("Z error disk: two lines path=\"/a b\" code=5\n"))
        #expect(text.filter { $0 == "\n" }.count == 1)
    }

    /// Who looks with journalctl sees nothing else of an entry.
    @Test func theJournalsMessageHasTheFields() {
        let record = LogRecord(
            program: "kvtest", level: .warning, component: "node", message: "slow request",
            fields: [LogField("op", "HGET"), LogField("reason", "no answer")], event: .slowRequest)
        #expect(
            record.journalEntry == [
                "MESSAGE=slow request op=HGET reason=\"no answer\"", "PRIORITY=4",
                "SYSLOG_IDENTIFIER=kvtest", "KV_COMPONENT=node",
                "MESSAGE_ID=\(LogEvent.slowRequest.id)", "KV_EVENT=slow_request", "KV_OP=HGET",
                "KV_REASON=no answer",
            ])
    }

    @Test func levelsFilterAndCount() {
        let text = written(.text, level: .warning) { log in
            let part = log.component("x")
            var built = 0
            func message() -> String {
                built += 1
                return "m"
            }
            part.info(message())
            part.debug(message())
            #expect(built == 0, "a dropped message is not built")
            part.error(message())
            log.level = .debug
            part.debug(message())
            #expect(built == 2)
            #expect(LogLevel.allCases.map(log.count) == [1, 0, 0, 0, 1])
        }
        #expect(text.split(separator: "\n").count == 2)
    }

    @Test func aPipeIsNoTerminal() {
        #expect(written(.automatic) { $0.component("x").info("m") }.hasPrefix("{"))
    }

    @Test func eventsAreNamed() {
        let text = written(.json) { log in
            log.component("daemon").notice("ready", event: .started)
        }
        #expect(text.contains(",\"component\":\"daemon\",\"event\":\"started\",\"message\":"))
    }

    @Test func eventIdsAreUniqueAndWellFormed() {
        let ids = LogEvent.all.map(\.id)
        #expect(Set(ids).count == ids.count)
        #expect(Set(LogEvent.all.map(\.name)).count == ids.count)
        for id in ids {
            #expect(id.utf8.count == 32)
            #expect(id.allSatisfy { "0123456789abcdef".contains($0) }, "\(id)")
        }
    }

    @Test func oneKindOfMessageDoesNotDrownTheOthers() {
        let text = written(.text, burst: 3) { log in
            for number in 1...50 { log.component("x").info("often \(number)") }
            log.component("x").info("another")
            #expect(log.count(.info) == 4)
            #expect(log.countLeftOut(.info) == 47)
            #expect(log.countLeftOut(.error) == 0)
        }
        let lines = text.split(separator: "\n")
        #expect(lines.count == 5)
        #expect(lines[2].hasSuffix(" info x: often 3"))
        #expect(
            lines[3].hasSuffix(
                " warning x: more messages of this kind are suppressed for up to 10 s"
                    + " example=\"often 4\""))
        #expect(lines[4].hasSuffix(" info x: another"))
    }

    @Test func whatWasLeftOutIsToldWithTheNextWindow() {
        let limiter = LogLimiter()
        let site = LogLimiter.Site(file: 1, line: 2)
        let start = Instant(nanoseconds: 1_000)
        #expect(limiter.judge(site, burst: 2, now: start) == .write)
        #expect(limiter.judge(site, burst: 2, now: start) == .write)
        #expect(limiter.judge(site, burst: 2, now: start) == .leaveOutFirst)
        #expect(limiter.judge(site, burst: 2, now: start) == .leaveOut)
        let other = LogLimiter.Site(file: 1, line: 3)
        #expect(limiter.judge(other, burst: 2, now: start) == .write)
        #expect(limiter.judge(site, burst: 0, now: start) == .write, "0 is no limit")
        let later = start + LogLimiter.windowLength
        #expect(limiter.judge(site, burst: 2, now: later) == .writeAfter(leftOut: 2))
        #expect(limiter.judge(site, burst: 2, now: later) == .write)
        #expect(limiter.judge(site, burst: 2, now: later) == .leaveOutFirst)
    }
}
