// A command, with its meaning in the sequential model and the guarantees that it asks for.

import KVBase

struct Command {
    /// Applies the command and returns the correct reply. Parts that the model cannot predict, such as sequencers, are
    /// taken from `observed` if they are plausible. `observed` is nil if the client got no result.
    typealias Model = (_ store: inout Store, _ observed: Reply?) -> Reply

    enum Level: Equatable {
        case linearizable
        case stale(milliseconds: Int)
        /// One record of a scan.
        case scan
        case acksLeader
        /// Fails if any one replica does, even if a majority is available.
        case needsEveryReplica
    }

    /// How the replies of parts make up the reply of a command.
    enum Combination {
        case array, sum, ok
        /// Each part returns an array with an element for each of its keys.
        case concatenation
    }

    /// An unconditional write, for tables whose reads are not linearizable.
    struct Assignment {
        /// Nil for a delete.
        var value: String?
        /// The siblings that its context covers.
        var replaced: [String] = []
    }

    var words: [String]
    var keys: [Key] = []
    /// For a command without `keys`.
    var defaultDatabase = 0
    var isWrite = false
    var model: Model = { _, observed in observed ?? .null }
    var level = Level.linearizable
    var assignment: Assignment?
    /// Sent before `words`: `MULTI` and the queued commands.
    var preamble: [[String]] = []
    /// It waits for all earlier commands of its connection, and blocks later ones.
    var isBarrier = false
    /// The code of an error without effect that the manual allows at any time.
    var refusal: String?
    /// Set if the command is not atomic.
    var independentParts: (commands: [Command], combination: Combination)?
    /// Called once with the outcome. Returns a command that the client sends next.
    var followUp: ((Exchange) throws(ClientViolation) -> Command?)?

    var database: Int { keys.first?.database ?? defaultDatabase }
    var isSelect: Bool { words.first == "SELECT" }

    static func read(_ words: [String], _ key: Key, _ model: @escaping Model) -> Command {
        Command(words: words, keys: [key], model: model)
    }

    static func write(_ words: [String], _ key: Key, _ model: @escaping Model) -> Command {
        Command(words: words, keys: [key], isWrite: true, model: model)
    }

    static func combining(
        _ words: [String], _ parts: [Command], _ combination: Combination, isAtomic: Bool
    ) -> Command {
        var command = Command(
            words: words, keys: parts.flatMap(\.keys), isWrite: parts.contains(where: \.isWrite))
        guard isAtomic else { return command.with(\.independentParts, (parts, combination)) }
        command.model = { store, observed in
            let replies = parts.indices.map { parts[$0].model(&store, observed?[$0]) }
            switch combination {
            case .array: return .array(replies)
            case .concatenation: preconditionFailure("only independent parts are concatenated")
            case .sum: return .integer(replies.reduce(0) { $0 + ($1.number ?? 0) })
            case .ok: return .ok
            }
        }
        return command
    }

    func with<Value>(_ property: WritableKeyPath<Command, Value>, _ value: Value) -> Command {
        var copy = self
        copy[keyPath: property] = value
        return copy
    }

    /// Fails with `WRONGTYPE` if its key has another type.
    func requiring(type: String) -> Command {
        with(\.model) { [model, key = keys[0]] store, observed in
            store[key].accepts(type) ? model(&store, observed) : .wrongType
        }
    }

    /// The name, with any option that selects a consistency level or a condition.
    var label: String {
        let options = ["QUORUM", "STALE", "leader", "majority", "all", "IF", "CONTEXT"]
        return words.first(where: options.contains).map { "\(words[0]).\($0)" } ?? words[0]
    }

    var text: String {
        (preamble + [words]).map { $0.map(\.abbreviated).joined(separator: " ") }
            .joined(separator: "; ")
    }
}

/// A command and what became of it.
struct Exchange {
    var command: Command
    /// Unique among all clients.
    var connection: Int
    /// Increases with each command of the connection.
    var serial: Int
    var start: Instant
    var end: Instant
    /// Nil if the connection closed first.
    var reply: Reply?

    var isUnknown: Bool { reply == nil || reply?.errorCode == "UNKNOWN" }

    /// The reply, unless the command failed for a reason other than the data that it found.
    var result: Reply? {
        guard let code = reply?.errorCode else { return reply }
        return ["UNKNOWN", "UNAVAILABLE", "TRYAGAIN", command.refusal].contains(code) ? nil : reply
    }

    var text: String {
        "\(start.text)-\(end.text) connection \(connection): \(command.text) -> "
            + (reply?.description ?? "no reply")
    }

    func violation(_ reason: String) -> ClientViolation {
        ClientViolation(.history, "\(reason): \(text)")
    }
}
