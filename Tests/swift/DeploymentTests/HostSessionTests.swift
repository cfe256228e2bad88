import DeployCore
import Foundation
import KVBase
import Synchronization
import Testing

@testable import Deployment

@Suite(.serialized) struct HostSessionTests {
    let hosts: LocalHosts

    init() throws { hosts = try LocalHosts() }

    private func kind(_ body: () throws -> Void) -> DeployError.Kind? {
        #expect(throws: DeployError.self, performing: body)?.kind
    }

    @Test func streamsAndStatusSurviveANoisyLogin() throws {
        try hosts.write("a.rc", "seq 2000; seq 50000 >&2; printf 'no newline'")
        try hosts.withSession { session in
            let input = (0..<300_000).map { UInt8(truncatingIfNeeded: $0) }
            let result = try session.run("cat; seq 20000 >&2; exit 124", input: input)
            #expect(result.output == input)
            #expect(result.status == 124)
            #expect(result.errors.utf8.count == CommandLoop.errorBytesMax)
            #expect(result.errors.hasSuffix("20000\n"))
            #expect(try session.run("echo unread", input: input).text == "unread")
            #expect(kind { try session.require("test", "false | true; true") } == .failed)
        }
    }

    @Test func interpolatedTextStaysText() throws {
        let words = [
            "", "a b", "$(echo x)", "`echo x`", "it's", "\\", "*", "~", "\n1", "é;\"", "{a,b}",
        ]
        try hosts.withSession { session in
            let text = try session.run("printf '%s|' \(words)").text
            #expect(text == words.map { $0 + "|" }.joined())
        }
    }

    @Test func aTimeoutLeavesTheSessionUsable() throws {
        try hosts.withSession { session in
            #expect(kind { _ = try session.run("sleep 600", timeout: .seconds(1)) } == .timeout)
            let result = try session.run("echo next")
            #expect(result.text == "next")
        }
    }

    @Test func aSilentHostTimesOut() throws {
        try hosts.write("a.rc", "exec sleep 600")
        #expect(hosts.fleet { $0.connectSeconds = 1 }.failures["a"]?.kind == .unreachable)
    }

    @Test func promptsAreAllowedOnlyOnTheSecondAttempt() throws {
        try hosts.write("b.rc", "[[ $flags != *BatchMode=yes* ]] || exit 255")
        #expect(hosts.fleet(["a", "b"]).reachable == ["a"])
        #expect(hosts.fleet(["a", "b"]) { $0.mayPrompt = true }.reachable == ["a", "b"])
    }

    @Test func aSudoPasswordIsAskedOnceAndIsNoArgument() throws {
        for host in ["a", "b"] {
            try hosts.write("\(host).rc", "export FAKE_UID=7 PASSWORD=' s3cret\\$x'")
        }
        try hosts.write("c.rc", "export FAKE_UID=7")
        let asked = Mutex(0)
        let fleet = hosts.fleet(["a", "b", "c"]) {
            $0.sudoPassword = { _ in
                asked.withLock { $0 += 1 }
                return Bytes(" s3cret\\$x".utf8)
            }
        }
        #expect(fleet.reachable == ["a", "b", "c"])
        #expect(asked.withLock { $0 } == 1)
        #expect(hosts.read("arguments")?.contains("s3cret") == false)
        #expect(hosts.fleet().failures["a"]?.kind == .unprivileged)
        #expect(
            hosts.fleet { $0.sudoPassword = { _ in [65] } }.failures["a"]?.kind == .unprivileged)
        #expect(hosts.read("rejections") == "x\n")
    }

    @Test func theLockExcludesOthersUntilItsSessionEnds() throws {
        let (first, second) = (hosts.fleet(), hosts.fleet())
        try first.lock(command: "apply", controllers: ["a"])
        let leftover = try #require(Int32(first.session("a").run("sleep 60 & echo $!").text))
        defer { kill(leftover, SIGKILL) }
        #expect(kind { try second.lock(command: "apply", controllers: ["a"]) } == .locked)
        first.close()
        try second.lock(command: "apply", controllers: ["a"])
    }

    @Test func theLockOutlastsTheScriptOfALostConnection() throws {
        let (first, second) = (hosts.fleet(), hosts.fleet(["b"]))
        try first.lock(command: "apply", controllers: ["a"])
        let script: Script = "cd \(hosts.root); kill $(<a/pid); : >began; sleep 6; : >finished"
        Thread.detachNewThread { _ = try? first.session("a").run(script) }
        for _ in 0..<3_000 where hosts.read("began") == nil { usleep(10_000) }
        try second.lock(command: "apply", controllers: ["b"])
        #expect(hosts.read("finished") != nil)
        #expect(kind { _ = try first.session("a").run("true") } == .unreachable)
        #expect(first.reachable == [])
    }

    /// A stalled machine sends no heartbeats either, so an early expiry is retried with a longer limit.
    @Test func onlyASessionWithoutHeartbeatsExpires() throws {
        for seconds in [3, 12, 48] {
            let alive = hosts.fleet(["b"]) { $0.idleSeconds = seconds }
            let silent = hosts.fleet { $0.idleSeconds = seconds }
            guard (try? silent.lock(command: "apply", controllers: ["a"])) != nil,
                let directory = try? silent.session("a").run("echo $RK_SESSION").text
            else { continue }
            let relay = try #require(hosts.read("a/pid").flatMap { Int32($0.dropLast()) })
            kill(relay, SIGSTOP)
            defer { kill(relay, SIGCONT) }
            for _ in 0..<12_000 where access(directory, F_OK) == 0 { usleep(10_000) }
            try #require(access(directory, F_OK) != 0)
            guard (try? alive.lock(command: "apply", controllers: ["b"])) != nil else { continue }
            kill(relay, SIGCONT)
            #expect(kind { _ = try silent.session("a").run("true") } == .unreachable)
            return
        }
        Issue.record("the session with heartbeats never got the lock")
    }

    @Test func nothingRunsOnceTheLockHasLostItsMajority() throws {
        let fleet = hosts.fleet(["a", "b", "c"])
        try fleet.lock(command: "apply", controllers: ["a", "b", "c"])
        try fleet.session("c").close()
        #expect(try fleet.session("a").run("echo on").text == "on")
        try fleet.session("b").close()
        #expect(kind { _ = try fleet.session("a").run("true") } == .unreachable)
    }

    @Test(arguments: ["link", "link/below"])
    func aDirectoryIsNotMadeThroughALinkThatOthersControl(path: String) throws {
        try hosts.withSession { session in
            let root = hosts.root
            try session.require(
                "prepare",
                """
                cd \(root); mkdir -m 700 target own; mkdir -m 777 shared
                ln -s ../target own/link; ln -s ../target shared/link
                """)
            func make(_ path: String) throws {
                try session.makeDirectory("\(root)/\(path)", mode: 0o750, owner: hosts.owner)
            }
            #expect(kind { try make("shared/\(path)") } == .failed)
            #expect(try session.run("find \(root)/target -printf %m").text == "700")
            for allowed in ["own/\(path)", "shared//new/-/"] {
                try make(allowed)
                #expect(try session.run("stat -L -c %a \(root)/\(allowed)").text == "750")
            }
        }
    }

    @Test func theSyncProbeWritesOnlyToAFileThatItCreated() throws {
        try hosts.write("other", "kept")
        try hosts.withSession { session in
            let probes = HostProbes(session: session)
            if case .failed(let cause) = try probes.sync(in: hosts.root) {
                Issue.record("\(cause)")
            }
            #expect(try session.run("find \(hosts.root) -name '.fsync*'").text == "")
            try hosts.install(
                "mktemp", "name=$(/bin/mktemp \"$@\"); ln -sf other \"$name\"; echo \"$name\"")
            _ = try probes.sync(in: hosts.root)
            #expect(hosts.read("other") == "kept")
        }
    }

    @Test func factsTellDeployedFilesFromEditedOnes() throws {
        let path = hosts.root + "/new dir/it's.ini"
        try hosts.withSession { session in
            try session.writeFile(path, Bytes("one\n".utf8), mode: 0o640, owner: hosts.owner)
            try session.writeFile(path, Bytes("two\n".utf8), mode: 0o640, owner: hosts.owner)
            let rejected = kind {
                try session.writeFile(
                    path, [], owner: hosts.owner, validate: "[ -s \"$new\" ]; true")
            }
            #expect(rejected == .failed)
            try session.setState("hosts", "a\nb\n")
            try session.setState("empty", "")
            var facts = try session.facts()
            #expect(facts.files[path]?.text == "two\n")
            #expect(facts.files[path]?.mode == 0o640)
            #expect(facts.files[path]?.origin == .deployed)
            #expect(facts.state == ["hosts": "a\nb\n", "empty": ""])

            try hosts.write("new dir/it's.ini", "one\n")
            facts = try session.facts(HostQuery(files: [hosts.root + "/id"]))
            #expect(facts.files[path]?.origin == .edited)
            #expect(facts.files[hosts.root + "/id"]?.origin == .unmanaged)
            try session.removeFile(path)
            #expect(try session.readFile(path) == nil)
        }
    }

    /// A write has three renames: both digests, the file, the new digest.
    @Test(arguments: 1...3) func aFailedWriteNeverLooksLikeAnEdit(rename: Int) throws {
        let path = hosts.root + "/file"
        try hosts.withSession { session in
            try session.writeFile(path, Bytes("old".utf8), owner: hosts.owner)
            let count = hosts.root + "/renames"
            try hosts.install(
                "mv", "echo >>\(count); [ $(wc -l <\(count)) != \(rename) ] && /bin/mv \"$@\"")
            #expect(
                kind { try session.writeFile(path, Bytes("new".utf8), owner: hosts.owner) }
                    == .failed)
            let file = try session.facts().files[path]
            #expect(file?.origin == .deployed)
            #expect(file?.text == (rename == 3 ? "new" : "old"))
        }
    }

    @Test func factsDescribeDirectories() throws {
        let paths = ["", "/missing/below", "/id/below"].map { hosts.root + $0 }
        try hosts.withSession { session in
            let facts = try session.facts(HostQuery(directories: paths))
            let found = paths.compactMap { facts.directories[$0] }
            #expect(found.map(\.exists) == [true, false, false])
            #expect(found.map(\.isEmpty) == [false, true, true])
            #expect(found.map(\.isObstructed) == [false, false, true])
            #expect(found.allSatisfy { $0.freeBytes > 0 && $0.freeBytes <= $0.totalBytes })
        }
    }

    @Test func anUploadReplacesALeftoverAndIsNotRepeated() throws {
        try hosts.write("source", String(repeating: "0123456789", count: 500_000))
        try hosts.write("copy.partial", "leftover")
        try hosts.withSession { session in
            var sent: [Int] = []
            for _ in 0..<2 {
                try session.upload(localFile: hosts.root + "/source", to: hosts.root + "/copy") {
                    bytes, _ in
                    sent.append(bytes)
                }
            }
            #expect(sent == [2 << 20, 4 << 20, 5_000_000])
            #expect(hosts.read("copy") == hosts.read("source"))
        }
    }
}
