// The declaration of a command: name, arguments, flags, examples and handler.

import AdminAPI

/// A flag of a command. Without `value` it is a switch.
struct Flag {
    /// The long name, without the leading dashes.
    var name: String
    /// The placeholder for the flag's value in the help text, or nil for a switch.
    var value: String?
    /// The one-letter name, as in `-o`.
    var short: Character?
    var help: String
    /// The allowed values, for validation and completion. Empty if any value is allowed.
    var choices: [String] = []

    static func option(
        _ name: String, _ value: String, short: Character? = nil, choices: [String] = [],
        _ help: String
    ) -> Flag {
        Flag(name: name, value: value, short: short, help: help, choices: choices)
    }

    static func toggle(_ name: String, short: Character? = nil, _ help: String) -> Flag {
        Flag(name: name, value: nil, short: short, help: help)
    }

    /// Returns whether `word` is this flag's `--name` or `-n` form.
    func isCalled(_ word: String) -> Bool {
        word == "--" + name || short.map { word == "-\($0)" } ?? false
    }
}

/// A positional argument of a command.
struct Positional {
    /// Selects the values that shell completion offers for the argument.
    enum Kind: String {
        case text
        case table
        /// A daemon of a local playground.
        case daemon
        case router
        case controller
        case node
        case group
        case shard
        case operation
        case setting
        case shell
        case user
        case context
    }

    var name: String
    var isRequired = true
    var kind = Kind.text
    /// Whether the argument accepts several values. Only the last argument of a command may.
    var isRepeated = false
}

/// Describes one command for the parser, the help and completion. `CommandCatalog` lists them all.
struct Command: Sendable {
    /// The words of the command's name, such as `["table", "create"]`.
    var path: [String]
    var summary: String
    /// Text that the command's help shows below the summary.
    var details = ""
    var positionals: [Positional] = []
    var flags: [Flag] = []
    /// Complete command lines, without the leading `kvctl `.
    var examples: [String]
    /// Whether an unexpected argument may be part of a password, so that errors must not quote it.
    var mayContainPassword = false
    /// The command's other names, such as its short form. `ShortForms` sets this property and
    /// `isShortForm`.
    var aliases: [String] = []
    var isShortForm = false
    var run: Handler

    typealias Handler = @Sendable (Invocation) throws(Failure) -> ExitCode

    /// Returns the handler of a command that only sends `request` and prints the response.
    static func showing<Request: APIRequest>(
        _ request: Request, _ render: @escaping @Sendable (Request.Response, Palette) -> [String]
    ) -> Handler {
        { (invocation) throws(Failure) in
            try invocation.output.show(request, from: Cluster(invocation), render)
        }
    }

    var name: String { path.joined(separator: " ") }

    var verb: String { path[path.count - 1] }

    /// Whether help lists this entry. It shows each command once, under its full name.
    var isListed: Bool { !isShortForm }

    /// The name and the arguments as help shows them, such as `table create NAME`.
    var synopsis: String {
        let words = positionals.map {
            ($0.isRequired ? $0.name : "[\($0.name)]") + ($0.isRepeated ? "..." : "")
        }
        return (path + words).joined(separator: " ")
    }

    /// Returns the declaration of the positional argument at `index`. Beyond the declared arguments, returns the
    /// repeated argument, or nil if the command has none.
    func positional(at index: Int) -> Positional? {
        index < positionals.count ? positionals[index] : positionals.last { $0.isRepeated }
    }

    /// The command with the longest name that `words` begin with.
    static func named(_ words: [String], in commands: [Command]) -> Command? {
        commands.filter { words.starts(with: $0.path) }.max { $0.path.count < $1.path.count }
    }

    /// Flags that every command takes.
    static let globalFlags: [Flag] = [
        .option(
            "output", "FORMAT", short: "o", choices: ["table", "json"], "table (default) or json"),
        .option("dir", "DIR", "connect to the playground in DIR"),
        .option("controllers", "HOST:PORT,...", "connect to these controllers"),
        .option("context", "NAME", "connect to a cluster saved by kvctl user login"),
        .option("identity", "DIR", "authenticate with the client certificate in DIR"),
        .option(
            "request-timeout", "TIME", "timeout of each request, such as 500ms or 1m; default: 5s"),
        .toggle("no-color", "disable color, as NO_COLOR does"),
        .toggle("help", short: "h", "show this help"),
    ]

    /// The flag called `word`, as `--name` or `-n`; nil when there is none.
    func flag(_ word: String) -> Flag? {
        flags.first { $0.isCalled(word) } ?? Self.globalFlag(word)
    }

    static func globalFlag(_ word: String) -> Flag? { globalFlags.first { $0.isCalled(word) } }
}
