// The parts that kvctl's commands share, each on its own.

import AdminAPI
import OperatorClient
import Testing

@testable import OperatorCommands

@Suite struct CommandPartTests {
    private func invocation(_ line: String) throws -> Invocation {
        let words = line.split(separator: " ").map(String.init)
        let command = try #require(Command.named(words, in: CommandCatalog.all))
        return try Invocation(command, Array(words.dropFirst(command.path.count)))
    }

    private func code(_ body: () throws -> Void) -> ExitCode? {
        do {
            try body()
            return .ok
        } catch {
            return (error as? Failure)?.code
        }
    }

    @Test func eachNameBelongsToOneCommand() {
        let names = CommandCatalog.all.map(\.name)
        #expect(Set(names).count == names.count)
    }

    @Test func outputIsEitherTextOrJSON() {
        let document: JSONValue = ["removed": true]
        var lines: [String] = []
        for isJSON in [false, true] {
            let output = Output(isJSON: isJSON, palette: Palette(isOn: false)) { lines.append($0) }
            output.print(document) { [$0.good("removed"), "done"] }
        }
        #expect(lines == ["removed", "done", document.encoded(pretty: true)])
    }

    @Test(arguments: [
        (true, false, "", true), (false, false, "stocks", false), (false, true, "stocks", true),
        (false, true, "yes", false),
    ])
    func confirmationNeedsTheFlagOrTheWord(
        isGiven: Bool, canPrompt: Bool, typed: String, isConfirmed: Bool
    ) {
        let confirmation = Confirmation(isGiven: isGiven, canPrompt: canPrompt) { $1 == typed }
        let result = code { try confirmation.require("data will be deleted", word: "stocks") }
        #expect(result == (isConfirmed ? .ok : .refused))
    }

    @Test func aQueryWindowIsOrderedAndLimited() throws {
        func window(_ flags: String) throws -> QueryWindow {
            try QueryWindow(invocation("cluster events " + flags), limitMax: 100)
        }
        let valid = try window("--since 2020-03-01T12:00:00Z --limit 100")
        #expect(valid.since == 1_583_064_000_000 && valid.until == nil && valid.limit == 100)
        #expect(code { _ = try window("--since 1h --until 2h") } == .usage)
        #expect(code { _ = try window("--limit 101") } == .usage)
    }

    /// These flags are rejected before a cluster is contacted.
    @Test(arguments: ["--wait --no-wait", "--wait --dry-run"])
    func theLauncherRejectsContradictoryFlags(flags: String) throws {
        let launcher = OperationLauncher(
            try invocation("cluster rebalance --dir /nonexistent " + flags))
        #expect(code { _ = try launcher.startOrPlan(API.Rebalance()) } == .usage)
    }
}
