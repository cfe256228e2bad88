import Configuration
import Glibc
import KVBase
import TestKit
import Testing

@Suite final class SettingAliasTests {
    private let loader = SettingsLoader(
        program: "kvtest", version: "1", summary: "A test.",
        settings: [
            Setting(
                "old.count", .integer(1...9), default: "1", reloads: true, alias: "new.total",
                help: "Count."),
            Setting("old.switch", .boolean, default: "true", alias: "new.toggle", help: "Switch."),
            Setting("old.word", .string, secret: true, alias: "new.secret", help: "Secret."),
        ])
    private let directory: String

    init() {
        var template = Array("/tmp/rangekeeper-test-XXXXXX".utf8CString)
        let isCreated = mkdtemp(&template) != nil
        precondition(isCreated)
        directory = String(
            decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    deinit { rmdir(directory) }

    private func load(
        file: String = "", credentials: [String: String] = [:], environment: [String: String] = [:],
        flags: [String] = []
    ) throws -> Settings {
        var files = credentials
        files["ini"] = file
        defer { for name in files.keys { unlink("\(directory)/\(name)") } }
        for (name, content) in files {
            let stream = try #require(fopen("\(directory)/\(name)", "w"))
            fputs(content, stream)
            fclose(stream)
        }
        var environment = environment
        environment["CREDENTIALS_DIRECTORY"] = directory
        let arguments = ["kvtest", "--config", "\(directory)/ini"] + flags
        guard
            case .settings(let settings) = try loader.load(
                arguments: arguments, environment: environment)
        else { throw ConfigurationError(["printed"], exitCode: .usage) }
        return settings
    }

    private func problem(_ body: () throws -> Settings) -> String {
        #expect(throws: ConfigurationError.self) { try body() }?.messages.joined() ?? ""
    }

    @Test(arguments: [("old", "count"), ("new", "total")])
    func everySourceAcceptsBothNames(section: String, key: String) throws {
        let (flag, variable) = ("--\(section)-\(key)", "kvtest_\(section)_\(key)".uppercased())
        let loaded = try [
            load(file: "[\(section)]\n\(key) = 2"), load(file: "[other]\n\(section).\(key) = 2"),
            load(environment: [variable: "2"]), load(flags: [flag, "2"]),
        ]
        #expect(loaded.map { $0.integer("old.count") } == [2, 2, 2, 2])
        #expect(
            loaded.map { $0.origin("old.count").description } == [
                "\(directory)/ini:2", "\(directory)/ini:2", variable, flag,
            ])
    }

    @Test func switchesAndSecretsHaveAliases() throws {
        let settings = try load(credentials: ["new.secret": "sesame\n"], flags: ["--no-new-toggle"])
        #expect(settings.string("old.word") == "sesame")
        #expect(settings.lines.map(\.name) == ["old.count", "old.switch", "old.word"])
        #expect(settings.lines.map(\.value) == ["1", "false", "(secret)"])
    }

    @Test func laterSourcesOverrideUnderEitherName() throws {
        let loaded = try [
            load(file: "old.count = 2", environment: ["KVTEST_NEW_TOTAL": "3"]),
            load(environment: ["KVTEST_NEW_TOTAL": "2"], flags: ["--old-count=3"]),
            load(flags: ["--old-count=2", "--new-total=3"]),
        ]
        #expect(loaded.map { $0.integer("old.count") } == [3, 3, 3])
    }

    @Test func bothNamesInOneSourceAreRefused() {
        let file = problem { try load(file: "old.count = 2\nnew.total = 3") }
        #expect(file.contains("ini:2: old.count (alias new.total) is given twice"))
        let environment = problem {
            try load(environment: ["KVTEST_OLD_COUNT": "2", "KVTEST_NEW_TOTAL": "3"])
        }
        #expect(Golden.mismatch(environment, "environment conflict") == nil)
        let credentials = problem { try load(credentials: ["old.word": "a", "new.secret": "b"]) }
        #expect(credentials.contains("new.secret both set old.word"))
    }

    @Test func aReloadComparesValuesAndNotNames() throws {
        let start = try load(file: "[old]\ncount = 2\nswitch = false")
        let renamed = try load(file: "[new]\ntotal = 2\ntoggle = false")
        #expect(renamed.changes(from: start).isEmpty)
        let changed = try load(file: "[new]\ntotal = 3\ntoggle = true")
        #expect(changed.changes(from: start) == ["old.count", "old.switch"])
        #expect(changed.waiting(since: start) == ["old.switch"])
    }

    @Test func hintsKnowAliases() {
        let hints = [
            problem { try load(file: "new.totel = 2") },
            problem { try load(flags: ["--new-totel=2"]) },
            problem { try load(file: "total = 2") },
        ]
        for (hint, expected) in zip(hints, ["\"new.total\"", "\"--new-total\"", "under [new]"]) {
            #expect(hint.contains(expected))
        }
    }
}
