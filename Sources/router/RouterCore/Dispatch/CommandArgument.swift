// Parses a command's usage line into the arguments from which redis-cli builds its hints.

import RESP

/// One argument of a command, as COMMAND DOCS describes it.
struct CommandArgument: Equatable {
    enum Kind: String {
        case string, integer, double, pattern, oneof, block
        case pureToken = "pure-token"

        /// Infers the kind from an argument's name in a `CommandSpec.syntax`.
        fileprivate init(named name: String) {
            self =
                switch name {
                case "count", "cursor", "decrement", "first", "id", "increment", "index", "last",
                    "local",
                    "milliseconds", "n", "offset", "replicas", "seconds":
                    .integer
                case "decimal": .double
                case "pattern": .pattern
                default: .string
                }
        }
    }

    var name: String
    var kind = Kind.string
    /// The literal keyword that precedes the argument, or that is the whole argument.
    var token: String?
    var isOptional = false
    var isMultiple = false
    /// The members of a `oneof` or a `block`.
    var parts: [CommandArgument] = []

    /// Parses the arguments of a `CommandSpec.syntax`.
    static func parse(_ syntax: String) -> [CommandArgument] {
        let spaced = syntax.reduce(into: "") { text, character in
            text += "[]".contains(character) ? " \(character) " : String(character)
        }
        var words = spaced.split(separator: " ")[...]
        return sequence(&words).arguments
    }

    /// Parses and removes `words` up to and including the closing bracket, or to the end. `isRepeated` in the result is
    /// true if the words include `...` outside nested brackets.
    private static func sequence(_ words: inout ArraySlice<Substring>)
        -> (arguments: [CommandArgument], isRepeated: Bool)
    {
        var found: [CommandArgument] = []
        var isRepeated = false
        while let word = words.popFirst(), word != "]" {
            switch word {
            case "...": isRepeated = true
            case "[":
                let inner = sequence(&words)
                var argument = joined(inner.arguments[...])
                if inner.isRepeated {
                    // In `key [key ...]` the repeated arguments also precede the brackets. Drop that first occurrence.
                    found.removeLast(inner.arguments.count)
                    argument.isMultiple = true
                } else {
                    argument.isOptional = true
                }
                found.append(argument)
            default: found.append(CommandArgument(alternatives: String(word)))
            }
        }
        return (found, isRepeated)
    }

    private static func joined(_ arguments: ArraySlice<CommandArgument>) -> CommandArgument {
        let first = arguments.first!
        guard arguments.count > 1 else { return first }
        if first.kind == .pureToken, !first.isOptional {
            var argument = joined(arguments.dropFirst())
            if argument.token == nil {
                argument.token = first.token
                return argument
            }
        }
        return CommandArgument(name: first.name, kind: .block, parts: Array(arguments))
    }
}

extension CommandArgument {
    fileprivate init(alternatives text: String) {
        let words = text.split(separator: "|").map(String.init)
        if words.count > 1 {
            self.init(name: text, kind: .oneof, parts: words.map(Self.init(alternatives:)))
        } else if text == text.uppercased() {
            self.init(name: text.lowercased(), kind: .pureToken, token: text)
        } else {
            self.init(name: text, kind: Kind(named: text))
        }
    }
}

extension RESPWriter {
    mutating func arguments(_ arguments: [CommandArgument]) {
        array(count: arguments.count)
        for argument in arguments {
            let flags =
                (argument.isOptional ? ["optional"] : [])
                + (argument.isMultiple ? ["multiple"] : [])
            let extras = [argument.token != nil, !flags.isEmpty, !argument.parts.isEmpty]
            map(pairs: 2 + extras.count { $0 })
            bulk("name")
            bulk(argument.name)
            bulk("type")
            bulk(argument.kind.rawValue)
            if let token = argument.token {
                bulk("token")
                bulk(token)
            }
            if !flags.isEmpty {
                bulk("flags")
                set(count: flags.count)
                for flag in flags { simple(flag) }
            }
            if !argument.parts.isEmpty {
                bulk("arguments")
                self.arguments(argument.parts)
            }
        }
    }
}
