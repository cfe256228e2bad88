// The wording and completeness of `--help`.

import Foundation
import TestKit
import Testing

@Suite struct HelpGoldenTests {
    private struct Command: Decodable {
        var name: String
        var aliases: [String]
        var examples: [String]
        var arguments: [Argument]
        var flags: [Flag]
    }

    private struct Flag: Decodable {
        var name: String
        var value: String?
        var choices: [String]?
    }

    private struct Argument: Decodable {
        var name: String
    }

    private func output(_ program: String, _ line: String) throws -> String {
        let run = try CommandRun(program, line.components(separatedBy: " "))
        #expect(run.exitCode == 0, "\(program) \(line): \(run.errors)")
        return run.output
    }

    private func commands() throws -> [Command] {
        struct Table: Decodable { var commands: [Command] }
        let json = try output("kvctl", "help -o json")
        return try JSONDecoder().decode(Table.self, from: Data(json.utf8)).commands
    }

    @Test func everyCommandHasHelpWithExamples() throws {
        let commands = try commands()
        #expect(commands.count > 80)
        #expect(Set(commands.map(\.name)).count == commands.count)
        var pages = try ["--help", "help --all", "node --help"].map { try output("kvctl", $0) }
        for command in commands {
            let help = try output("kvctl", command.name + " --help")
            #expect(help.hasPrefix("kvctl \(command.name) - "))
            #expect(help.contains("Examples:\n  kvctl \(command.name)"))
            #expect(command.examples.allSatisfy { $0.contains(command.name) })
            let sections = help.components(separatedBy: "\n\n")
            pages.append(
                sections.filter { !$0.hasPrefix("Global flags:") }.joined(separator: "\n\n"))
        }
        let difference = try Golden.difference(pages.map { $0 + "----" }, from: "help-kvctl.txt")
        #expect(difference == nil)
    }

    /// The sessions of test_operator_sessions.py take the values of flags from the examples.
    @Test func everyKindOfValueHasAnExample() throws {
        let commands = try commands()
        // These depend on the cluster, so the sessions supply them.
        var shown: Set<String?> = [nil, "ID", "NUMBER:SEAL", "SEQUENCER", "HEX", "HOST", "VERSION"]
        for command in commands {
            let words = Set(command.examples.flatMap { $0.split { $0 == " " || $0 == "=" } })
            shown.formUnion(command.flags.filter { words.contains("--\($0.name)") }.map(\.value))
        }
        let free = commands.flatMap(\.flags).filter { $0.choices?.isEmpty != false }
        #expect(Set(free.map(\.value)).subtracting(shown) == [])
    }

    @Test(arguments: ["kvnode", "kvrouter", "kvcontrollerd", "kvbench"])
    func otherPrograms(program: String) throws {
        let help = try output(program, "--help").trimmingCharacters(in: .newlines)
        let difference = try Golden.difference([help], from: "help-\(program).txt")
        #expect(difference == nil)
    }

    /// A regenerated golden file approves anything, so these properties are checked separately.
    @Test func allHelpIsNarrowAndPlain() throws {
        let names = try commands().map(\.name)
        let families = names.map { $0.components(separatedBy: " ")[0] }
        let pages =
            ["kvctl", "kvnode", "kvrouter", "kvcontrollerd", "kvbench"].map { ($0, "--help") }
            + Set(names + families + ["--all"]).sorted().map { ("kvctl", "help " + $0) }
        for (program, arguments) in pages {
            for line in try output(program, arguments).components(separatedBy: "\n") {
                let place: Comment = "\(program) \(arguments): \(line)"
                #expect(line.count <= 100, place)
                #expect(line.utf8.allSatisfy { (0x20...0x7E).contains($0) }, place)
                #expect(!line.hasSuffix(" "), place)
            }
        }
    }

    @Test func overviewIsShortAndComplete() throws {
        let lines = try output("kvctl", "--help").components(separatedBy: "\n")
        #expect(lines.count <= 55 && lines.allSatisfy { $0.count <= 100 })
        let listed = lines.filter { $0.hasPrefix("  ") && !$0.hasPrefix("   ") }.flatMap {
            $0.components(separatedBy: "  ")[1].components(separatedBy: ", ")
        }
        #expect(listed.starts(with: ["status", "doctor", "split", "replace"]))
        let current = try commands()
        let firstWords = Set(current.map { $0.name.components(separatedBy: " ")[0] })
        #expect(listed.sorted() == firstWords.subtracting(["help"]).sorted())
    }

    @Test func everyCommandIsANounAndAVerb() throws {
        let current = try commands()
        let others = current.filter { $0.name.components(separatedBy: " ").count != 2 }
        let shortForms = others.filter { !$0.aliases.isEmpty }.map(\.name)
        #expect(shortForms.sorted() == ["doctor", "replace", "split", "status"])
        #expect(others.filter(\.aliases.isEmpty).map(\.name) == ["version", "completion", "help"])
    }

    /// With a verb `split stats`, a table named `stats` could no longer be split.
    @Test func noVerbCanBeMistakenForAnArgument() throws {
        let commands = try commands()
        for command in commands where !command.arguments.isEmpty {
            #expect(!commands.contains { $0.name.hasPrefix(command.name + " ") }, "\(command.name)")
        }
    }
}
