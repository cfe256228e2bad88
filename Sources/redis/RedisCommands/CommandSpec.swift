import RESP
import SecurityCore

/// The permissions that a command requires.
public enum CommandAccess: Equatable, Sendable {
    case nothing
    /// Needs the unlabeled permissions on each of its keys. The permissions in `perhaps` are checked during execution,
    /// and only if they are needed.
    case names(TablePermissions, perhaps: TablePermissions = [])
    /// Needs the first set of permissions on the first key, and the second set on the second key.
    case pair(TablePermissions, TablePermissions)
    /// Scans all keys, and returns those that the user may read.
    case allNames
    /// Needs these permissions on every possible key.
    case everywhere(TablePermissions)
    /// Any user may act on their own connections. Acting on all connections of the router needs this role.
    case clients(OperatorRole)
    case role(OperatorRole)
}

/// The groups of `redis-cli help @GROUP`.
public enum CommandGroup: String, Sendable {
    case string, hash, generic, connection, server, cluster, transactions
    case list, set, stream, scripting, pubsub
    case sortedSet = "sorted-set"
    /// Commands that Redis does not have.
    case rangekeeper
}

public struct CommandSpec: Sendable {
    /// The name in lower case, such as `client|id` for a subcommand.
    public var name: String
    /// The number of arguments, including the name. A negative number is a minimum.
    public var arity: Int
    public var group: CommandGroup
    public var access: CommandAccess
    /// The position of the first key or table name; 0 for none.
    public var keyPosition: Int
    /// The position of the last key, counted from the end if negative; nil for a single key.
    public var lastKeyPosition: Int?
    public var keyStep: Int
    /// Finds the key positions of a command whose keys depend on its arguments. It must handle every argument list that
    /// `arity` allows.
    public var findKeys: (@Sendable (ParsedCommand) -> [Int])?
    /// Waits for all earlier commands of its connection, and blocks later ones.
    public var isBarrier: Bool
    /// Whether the command is allowed before authentication.
    public var isOpen: Bool
    /// The syntax: capitals are literal, `[x]` is optional, `x [x ...]` repeats.
    public var syntax: String
    public var summary: String
    /// Returns whether the options of a given call make this write command also return its key's data, as in `SET ...
    /// GET`. Nil if the command has no such option.
    public var alsoReads: (@Sendable (ParsedCommand) -> Bool)?

    public init(
        name: String, arity: Int, group: CommandGroup, access: CommandAccess, keyPosition: Int = 0,
        lastKeyPosition: Int? = nil, keyStep: Int = 1,
        isBarrier: Bool = false, isOpen: Bool = false, syntax: String = "", summary: String,
        readOption: StaticString? = nil
    ) {
        self.name = name
        self.arity = arity
        self.group = group
        self.access = access
        self.keyPosition = keyPosition
        self.lastKeyPosition = lastKeyPosition
        self.keyStep = keyStep
        self.isBarrier = isBarrier
        self.isOpen = isOpen
        self.syntax = syntax
        self.summary = summary
        guard let readOption else { return }
        // Options follow the required arguments.
        alsoReads = { command in
            (abs(arity)..<command.count).contains { command.argument($0, is: readOption) }
        }
    }

    public var isSubcommand: Bool { name.contains("|") }

    @inlinable
    public func accepts(_ count: Int) -> Bool { arity >= 0 ? count == arity : count >= -arity }

    /// The positions of the keys among `count` arguments; nil if the command takes none.
    @inlinable
    public func keyPositions(in count: Int) -> StrideThrough<Int>? {
        guard keyPosition > 0 else { return nil }
        let last = lastKeyPosition ?? keyPosition
        return stride(from: keyPosition, through: last < 0 ? count + last : last, by: keyStep)
    }

    /// Returns the positions of the keys of any command, including one with `findKeys`.
    public func keyPositions(of command: ParsedCommand) -> [Int] {
        findKeys?(command) ?? keyPositions(in: command.count).map(Array.init) ?? []
    }

    /// The permissions required on the command's key with index `number`, counting its keys from 0.
    @inlinable
    public func permissions(onName number: Int) -> TablePermissions {
        switch access {
        case .names(let permissions, _), .everywhere(let permissions): permissions
        case .pair(let first, let second): number == 0 ? first : second
        case .nothing, .allNames, .clients, .role: []
        }
    }

    public var isWrite: Bool {
        !permissions(onName: 0).union(permissions(onName: 1)).isDisjoint(with: [
            .write, .create, .drop,
        ])
    }

    /// Whether the command may create its hash or table if that is missing.
    public var mayCreate: Bool {
        if case .names(_, let perhaps) = access { perhaps.contains(.create) } else { false }
    }

    /// The command's ACL categories, for ACL CAT and COMMAND LIST FILTERBY ACLCAT.
    public var categories: [String] { [isWrite ? "write" : "read", group.rawValue] }
}
