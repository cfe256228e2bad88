// Settings files as people type and save them: each gives what the clean one gives, or says where and why
// not.

import Configuration
import Daemon
import Glibc
import KVBase
import TestKit
import Testing

private let settings: [Setting] = [
    Setting("name", .string, required: true, help: "Name."),
    Setting("data", .list, help: "Directories."),
    Setting("controllers", .addressList, help: "Controllers."),
    Setting("peers", .list, help: "Peers."),
    Setting("spare", .boolean, default: "false", help: "Spare."),
    Setting("cache", .bytes(1...1 << 40), default: "1MiB", help: "Cache."),
    Setting("listen.rpc", .address, default: "127.0.0.1:7400", help: "RPC."),
    Setting("log.level", .choice(["info", "debug"]), default: "info", help: "Level."),
    Setting("slow.request", .duration(.zero ... .seconds(60)), default: "250ms", help: "Slow."),
    Setting("auth.password", .string, secret: true, help: "Secret."),
]

private let clean = """
    name = node-9
    data = /disk1, /disk2
    controllers = m1:7300, m2:7300
    spare = true
    cache = 64MiB
    [listen]
    rpc = :7400
    [log]
    level = debug
    [slow]
    request = 10s

    """

private func load(_ content: [UInt8], in directory: TemporaryDirectory) throws -> Settings {
    directory.write("settings.ini", content)
    let loader = SettingsLoader(
        program: "kvtest", version: "1", summary: "A test.", settings: settings)
    let outcome = try loader.load(
        arguments: ["kvtest", "--config", directory.path + "/settings.ini"], environment: [:])
    guard case .settings(let settings) = outcome else { preconditionFailure("nothing to print") }
    return settings
}

private func utf16(_ text: String, mark: [UInt8], isLittle: Bool) -> [UInt8] {
    mark
        + text.utf16.flatMap { unit in
            let bytes = [UInt8(unit >> 8), UInt8(unit & 0xFF)]
            return isLittle ? bytes.reversed() : bytes
        }
}

@Suite struct SettingsFileTests {
    private let directory = TemporaryDirectory()

    private func expectClean(_ content: [UInt8]) throws {
        let (found, wanted) = (
            try load(content, in: directory), try load(Array(clean.utf8), in: directory)
        )
        #expect(found.lines.map(\.value) == wanted.lines.map(\.value))
        #expect(found.warnings.isEmpty)
    }

    /// What to replace in the clean file, and by what.
    @Test(arguments: [
        ("node-9", "node-9   # first row"), ("node-9", "node-9 ; first row"),
        ("node-9", "\"node-9\""), ("node-9", "'node-9'  # quoted"), ("node-9", "“node-9”"),
        ("node-9", "\u{A0}node-9\u{A0}"), ("node-9", "node-9\u{200B}"), ("node-9", "node-9\t"),
        ("name =", "NAME ="), ("name =", "Name="), ("name =", "name:"), ("name =", "\tname ="),
        ("/disk1, /disk2", "/disk1, /disk2 # the big ones"),
        ("/disk1, /disk2", "\"/disk1\", \"/disk2\""), ("/disk1, /disk2", "/disk1,\u{A0}/disk2,"),
        ("/disk1, /disk2", "/disk1\n       /disk2"), ("/disk1, /disk2", "/disk1,\n\t/disk2 # new"),
        ("/disk1, /disk2", "/disk1\ndata = /disk2"),
        ("m1:7300, m2:7300", "m1:7300,\n    m2:7300"), ("spare = true", "  spare = true"),
        ("spare = true", "  spare: Yes"), ("spare = true", "spare = \"TRUE\" # pool"),
        ("64MiB", "64 MiB"), ("64MiB", "64\u{A0}mib"), ("10s", "10 S ; slow"),
        ("[listen]", "[ Listen ] # where"), ("rpc = :7400", "    RPC = :7400 # all"),
        ("debug", "DEBUG"), ("debug", "Debug   ;everything"), ("[log]", "  [log]"),
        ("[slow]", "; \u{FC}ber\n[slow]"),
    ])
    func typedByPeople(before: String, after: String) throws {
        try #require(clean.contains(before))
        let parts = clean.split(separator: before, maxSplits: 1, omittingEmptySubsequences: false)
        try expectClean(Array(parts.joined(separator: after).utf8))
    }

    @Test func savedByEditors() throws {
        let windows = clean.replacing("\n", with: "\r\n")
        let mark: [UInt8] = [0xEF, 0xBB, 0xBF]
        try expectClean(Array(windows.utf8))
        try expectClean(mark + Array(windows.utf8))
        try expectClean(Array(clean.replacing("\n", with: "\r").utf8))
        try expectClean(utf16(windows, mark: [0xFF, 0xFE], isLittle: true))
        try expectClean(utf16(clean, mark: [0xFE, 0xFF], isLittle: false))
    }

    @Test func noEncodingIsGuessed() {
        let latin = Array("# f".utf8) + [0xFC] + Array("r alle\n".utf8) + Array(clean.utf8)
        for content in [utf16(clean, mark: [], isLittle: true), latin] {
            let error = #expect(throws: ConfigurationError.self) {
                try load(content, in: directory)
            }
            #expect(error?.messages.first?.hasPrefix(directory.path + "/settings.ini:1: ") == true)
        }
    }

    @Test(arguments: [
        "data = /disk1\n  spair = true\n",
        "data = /disk1\n  spair: true\n",
        "data = \"/disk1\n",
        "data = \"/disk1\" /disk2\n",
        "[log\nlevel = info\n",
        "[log]\nlevel = #debug\n",
        "cache = 10X\n",
        "[slow]\nrequest = 10M\n",
        "zone\n",
        "listen.rpc = m\u{FF11}:7400\n",
    ])
    func whatCannotBeMeantIsRefused(content: String) throws {
        let error = #expect(throws: ConfigurationError.self) {
            try load(Array("name = x\n\(content)".utf8), in: directory)
        }
        let messages = error?.messages.map { $0.replacing(directory.path, with: "DIR") }
        #expect(Golden.mismatch(messages, content.debugDescription) == nil)
    }

    @Test(arguments: [("4194304", 1), ("4Mi", 0)])
    func aSizeWithoutAUnitGetsAWarning(size: String, count: Int) throws {
        let settings = try load(Array("name = x\ncache = \(size)\n".utf8), in: directory)
        #expect(settings.warnings.count == count)
        #expect(settings.warnings.allSatisfy { $0.contains("read as bytes") })
    }

    @Test(arguments: ["", "\n       ", " # all of them\n       "])
    func peersGoOnInIndentedLines(start: String) throws {
        let text =
            "name = c\npeers =\(start) c1=m1:7300,\n        c2=m2:7300 # second\n"
            + "        c3 = m3:7300\n"
        #expect(
            try load(Array(text.utf8), in: directory).list("peers") == [
                "c1=m1:7300", "c2=m2:7300", "c3 = m3:7300",
            ])
    }

    @Test func addressesInBracketsGoOnInIndentedLines() throws {
        let text = """
            name = x
            controllers = [fd00::1]:7300,
                [fd00::2]:7300, # second
                [fd00::3]:7300
              [log] # not that of [fd00::4]:7300
              level = debug

            """
        let settings = try load(Array(text.utf8), in: directory)
        #expect(
            settings.list("controllers") == ["[fd00::1]:7300", "[fd00::2]:7300", "[fd00::3]:7300"])
        #expect(settings.string("log.level") == "debug")
    }

    @Test(arguments: [
        "[\"[fd00::1]:7300\", \"m1:7300\"]", "[[fd00::1]:7300, m1:7300]  # both",
        "[\n    [fd00::1]:7300,\n    m1:7300]", "[\"[fd00::1]:7300\",\n    \"m1:7300\"]  # both",
        "[\n    \"[fd00::1]:7300\",\n    \"m1:7300\",\n]",
    ])
    func arraysHaveAddressesInBrackets(written: String) throws {
        let settings = try load(
            Array("name = x\ncontrollers = \(written)\n".utf8), in: directory)
        #expect(settings.list("controllers") == ["[fd00::1]:7300", "m1:7300"])
    }

    @Test(arguments: [
        ("one ;two", "one", true), ("one #two", "one", true), ("\"one #two\"", "one #two", false),
        ("one;two#", "one;two#", false), ("#one", "#one", false), ("\"one", "\"one", false),
        ("'one", "'one", false),
    ])
    func passwordsKeepTheirSigns(
        written: String, text: String, isWarnedOf: Bool
    ) throws {
        let file = "name = x\n[auth]\npassword = \(written)\n"
        let settings = try load(Array(file.utf8), in: directory)
        #expect(settings.string("auth.password") == text)
        #expect(settings.warnings.count == (isWarnedOf ? 1 : 0))
        #expect(!settings.warnings.joined().contains("two"))
    }

    @Test func aNewNameIsAGoodOne() throws {
        let settings = try load(Array("name = node 9\n".utf8), in: directory)
        #expect(throws: DatabaseError.self) { try settings.ownName(known: nil) }
        let known = try settings.ownName(known: "node 9")
        #expect(known.value == "node 9")
        #expect(known.warning != nil)
    }

    @Test(arguments: ["", " ; a comment"])
    func aDirectoryWithACommentInItsNameIsNotMissed(suffix: String) throws {
        let path = "\(directory.path)/disk1"
        let raw = "\(path) # the big one"
        let settings = try load(Array("name = x\ndata = \(raw)\(suffix)\n".utf8), in: directory)
        #expect(try settings.directories("data").value == [path])
        mkdir(raw, 0o700)
        let error = #expect(throws: DatabaseError.self) { try settings.directories("data") }
        #expect(error?.message.contains(raw) == true)
        let quoted = try load(Array("name = x\ndata = \"\(raw)\"\n".utf8), in: directory)
        #expect(try quoted.directories("data").value == [raw])
        rename(raw, path)
        #expect(try settings.directories("data").value == [path])
    }
}
