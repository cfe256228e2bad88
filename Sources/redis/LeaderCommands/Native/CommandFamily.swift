// Declares the commands of one `CommandGroup`, such as the list commands.

import RESP
import RedisCommands
import SecurityCore

struct CommandFamily {
    /// Where a command's keys are.
    enum Keys {
        case first
        /// The keys are arguments 1 through this position, which counts from the end if it is negative.
        case through(Int)
        /// The argument at this position is the number of keys, which follow it.
        case counted(at: Int)
        /// Argument 1 is a key, argument 2 is the number of further keys, and those follow it.
        case destinationAndCounted
        /// The closure returns the positions of the keys. `first` is the position of the first key, or 0 if that
        /// varies.
        case found(first: Int, @Sendable (ParsedCommand) -> [Int])
    }

    private let group: CommandGroup

    init(_ group: CommandGroup) { self.group = group }

    func command(
        _ name: String, _ arity: Int, _ access: CommandAccess, keys: Keys = .first,
        _ syntax: String,
        _ summary: String, timeout: LeaderCommand.Timeout? = nil,
        alsoReads: (@Sendable (ParsedCommand) -> Bool)? = nil, run: @escaping LeaderCommand.Body
    ) -> LeaderCommand {
        var spec = CommandSpec(
            name: name, arity: arity, group: group, access: access, keyPosition: 1, syntax: syntax,
            summary: summary)
        spec.alsoReads = alsoReads
        switch keys {
        case .first: break
        case .through(let last): spec.lastKeyPosition = last
        case .counted(let position):
            spec.keyPosition = 0
            spec.findKeys = { Array($0.countedKeys(after: position)) }
        case .destinationAndCounted: spec.findKeys = { [1] + $0.countedKeys(after: 2) }
        case .found(let first, let find):
            spec.keyPosition = first
            spec.findKeys = find
        }
        return LeaderCommand(spec, timeout: timeout, run: run)
    }
}

extension CommandAccess {
    static let reads = names(.read)
    static let writes = names(.write)
    /// The permissions of a command that changes a key and returns some of its data.
    static let takes = names([.read, .write])
    /// The permissions of a command that moves data from the first key to the second.
    static let moves = pair([.read, .write], .write)
    /// The permissions of a command that writes the first key from the others.
    static let stores = pair(.write, .read)
}
