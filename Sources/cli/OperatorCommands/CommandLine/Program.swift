// Dispatches the command line to a command, or prints help.

import Glibc

public struct Program {
    private let arguments: [String]
    private let commands = CommandCatalog.all

    /// Runs the command that `arguments` name, and returns the exit code of the process.
    public static func main(arguments: [String]) -> Int32 {
        Program(arguments: arguments).run().rawValue
    }

    private func run() -> ExitCode {
        signal(SIGPIPE, SIG_IGN)
        // As in the daemons: an unresponsive name server must not use up the request timeout.
        setenv("RES_OPTIONS", "timeout:1", 0)
        Terminal.reserveStandardDescriptors()
        let code: ExitCode
        do throws(Failure) {
            code = try dispatch()
        } catch {
            code = end(error)
        }
        // Lost output is a failure even if the command succeeded.
        guard let loss = Terminal.lostOutput() else { return code }
        let failed = end(loss)
        return code == .ok ? failed : code
    }

    private func end(_ failure: Failure) -> ExitCode {
        Terminal.say("kvctl: " + failure.message)
        return failure.code
    }

    private func dispatch() throws(Failure) -> ExitCode {
        guard let first = arguments.first else {
            Terminal.say(HelpText.overview)
            return .usage
        }
        switch first {
        case "--help", "-h":
            Terminal.data(HelpText.overview)
            return .ok
        case "--version": return try run(["version"] + arguments.dropFirst())
        case StoreAccessCommand.command.name:
            let command = StoreAccessCommand.command
            return try command.run(Invocation(command, Array(arguments.dropFirst())))
        case "__complete":
            for word in Completion.candidates(for: Array(arguments.dropFirst()), commands) {
                Terminal.data(word)
            }
            return .ok
        default: return try run(commandFirst(arguments))
        }
    }

    /// Returns `words` with the command's name first: global flags before or within the name are moved after it.
    private func commandFirst(_ words: [String]) -> [String] {
        var path: [String] = []
        var flags: [String] = []
        var rest = words[...]
        while let word = rest.first {
            let parts = word.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            if let flag = Command.globalFlag(String(parts[0])) {
                let takesNext = flag.value != nil && parts.count == 1
                flags += rest.prefix(takesNext ? 2 : 1)
                rest = rest.dropFirst(takesNext ? 2 : 1)
            } else if commands.contains(where: { $0.path.starts(with: path + [word]) }) {
                path.append(word)
                rest = rest.dropFirst()
            } else {
                break
            }
        }
        // The words of an unknown command stay together, so that the error can suggest the right one.
        let isUnknown = command(path) == nil && rest.first?.hasPrefix("-") == false
        let wantsHelp = flags.contains("--help") || flags.contains("-h")
        return isUnknown && !wantsHelp ? path + rest + flags : path + flags + rest
    }

    private func run(_ words: [String]) throws(Failure) -> ExitCode {
        if let command = command(words) {
            let invocation = try Invocation(command, Array(words.dropFirst(command.path.count)))
            if invocation.has("help") {
                Terminal.data(HelpText.page(command.path))
                return .ok
            }
            return try command.run(invocation)
        }
        guard commands.contains(where: { $0.path[0] == words[0] }) else {
            guard Command.globalFlag(words[0]) == nil else {
                throw Failure(.usage, "no command given; see: kvctl --help")
            }
            throw CommandHints.unknown(words, among: commands)
        }
        if words.count == 1 || Command.globalFlag(words[1]) != nil {
            let text = HelpText.page([words[0]])
            guard words.contains("--help") || words.contains("-h") else {
                if FormerNames.successors[words[0]] != nil {
                    throw CommandHints.unknown(words, among: commands)
                }
                Terminal.say(text)
                return .usage
            }
            Terminal.data(text)
            return .ok
        }
        throw CommandHints.unknown(words, among: commands)
    }

    private func command(_ words: [String]) -> Command? { Command.named(words, in: commands) }
}
