// How commands are found, and what is told about them.

import KVBase
import RESP
import RedisCommands
import Testing

@testable import RouterCore

/// Hands over the command that a client would type.
func withCommand<Result>(_ text: String, _ body: (ParsedCommand) throws -> Result) throws -> Result
{
    var outcome: Swift.Result<Result, any Error>?
    var reader = CommandReader()
    try Bytes("\(text)\r\n".utf8).withUnsafeBytes { bytes in
        try reader.receive(bytes) { command in
            if case .command(let command) = command {
                outcome = Swift.Result { try body(command) }
            }
            return true
        }
    }
    return try #require(outcome).get()
}

@Suite struct CommandTableTests {
    @Test(arguments: [
        ("hget t k", "hget"), ("Client SetName me", "client|setname"), ("client", "client"),
        ("CLIENT NONSENSE", "client"), ("memory usage t", "memory|usage"), ("client|id x", nil),
        ("nonsense", nil),
    ])
    func subcommandsAreFoundBehindTheirCommand(text: String, name: String?) throws {
        #expect(try withCommand(text) { CommandTable.find($0)?.spec.name } == name)
    }

    @Test(arguments: [
        "", "\0get", "get\0", "ge", "kv\u{0E}get", "xxxxxxxxhpexpiretime",
        "xxcommand|getkeysandflags",
    ])
    func aSimilarNameIsNotFound(name: String) { #expect(CommandTable.find(name) == nil) }

    @Test func missingCommandsHaveAnAdviceOfTheirOwn() {
        let general = MissingCommand.advice(for: "nonsense")
        for name in ["geoadd", "fcall", "monitor", "PFADD", "SWAPDB"] {
            #expect(MissingCommand.advice(for: name) != general)
            #expect(CommandTable.find(name) == nil)
        }
    }

    @Test func everyNameStandsForOneCommandWhichIsFound() {
        var names: Set<String> = []
        for spec in CommandTable.specs {
            #expect(names.insert(spec.name).inserted, "\(spec.name)")
            #expect(CommandTable.find(spec.name)?.spec.name == spec.name)
        }
    }

    @Test(arguments: [
        ("HSET t k v", [1]), ("DEL a b c", [1, 2, 3]), ("EXISTS a", [1]), ("MEMORY USAGE t", [2]),
        ("PING", []), ("MSET a 1 b 2", [1, 3]), ("RENAME a b", [1, 2]),
        ("COPY a b REPLACE", [1, 2]),
    ])
    func keysAreWhereTheTableSays(text: String, indexes: [Int]) throws {
        let found = try withCommand(text) { command in
            CommandTable.find(command)?.spec.keyPositions(in: command.count).map(Array.init) ?? []
        }
        #expect(found == indexes)
    }
}

@Suite struct CommandArgumentTests {
    @Test func aFormBecomesArguments() {
        let pair = [CommandArgument(name: "key"), CommandArgument(name: "value")]
        #expect(
            CommandArgument.parse("table key value [key value ...] [IF sequencer|ABSENT] [QUORUM]")
                == [
                    CommandArgument(name: "table"),
                    CommandArgument(name: "key", kind: .block, isMultiple: true, parts: pair),
                    CommandArgument(
                        name: "sequencer|ABSENT", kind: .oneof, token: "IF", isOptional: true,
                        parts: [
                            CommandArgument(name: "sequencer"),
                            CommandArgument(name: "absent", kind: .pureToken, token: "ABSENT"),
                        ]),
                    CommandArgument(
                        name: "quorum", kind: .pureToken, token: "QUORUM", isOptional: true),
                ])
        #expect(
            CommandArgument.parse("[COUNT n]") == [
                CommandArgument(name: "n", kind: .integer, token: "COUNT", isOptional: true)
            ])
    }

    /// How few words the arguments take, and whether there may be more.
    private func words(_ arguments: [CommandArgument]) -> (least: Int, isOpen: Bool) {
        var (least, isOpen) = (0, false)
        for argument in arguments {
            let own: (least: Int, isOpen: Bool)
            switch argument.kind {
            case .string, .integer, .double, .pattern: own = (1, false)
            case .pureToken: own = (0, false)
            case .oneof: own = (argument.parts.map { words([$0]).least }.min() ?? 0, false)
            case .block: own = words(argument.parts)
            }
            isOpen = isOpen || own.isOpen || argument.isMultiple || argument.isOptional
            if !argument.isOptional { least += own.least + (argument.token == nil ? 0 : 1) }
        }
        return (least, isOpen)
    }

    /// A command whose form says less or more than is counted could not be called as the form says.
    @Test func formsAndCountsOfArgumentsAgree() {
        for spec in CommandTable.specs where CommandTable.subcommands(of: spec).isEmpty {
            let (least, isOpen) = words(CommandArgument.parse(spec.syntax))
            let count = (spec.isSubcommand ? 2 : 1) + least
            #expect(spec.arity < 0 || spec.arity == count && !isOpen, "\(spec.name)")
            // One of several options may have to be there.
            #expect(spec.accepts(count) || isOpen && spec.accepts(count + 1), "\(spec.name)")
        }
    }

    /// As redis-cli does it.
    private func show(_ arguments: [CommandArgument], separator: String = " ") -> String {
        arguments.map { argument in
            let rest =
                switch argument.kind {
                case .string, .integer, .double, .pattern: argument.name
                case .pureToken: ""
                case .oneof: show(argument.parts, separator: "|")
                case .block: show(argument.parts)
                }
            var text = [argument.token, rest].compactMap { $0 }.filter { !$0.isEmpty }
                .joined(separator: " ")
            if argument.isMultiple { text += " [\(rest) ...]" }
            return argument.isOptional ? "[\(text)]" : text
        }.joined(separator: separator)
    }

    @Test func redisCLIShowsEveryFormAsItIsWritten() {
        for spec in CommandTable.specs {
            #expect(show(CommandArgument.parse(spec.syntax)) == spec.syntax, "\(spec.name)")
        }
    }
}
