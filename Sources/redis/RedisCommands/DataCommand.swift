// The definition of a command that reads or writes data.
//
// A definition turns arguments into one `StoreOperation`, and its results into a reply. It knows neither the connection
// nor how a hash is stored, so any store that implements the operations can run every command.

import KVBase
import RESP

public struct DataCommand: Sendable {
    /// Whether a command's arguments name Redis keys, fields of a hash, or records of a table.
    public enum Target: Sendable {
        case keys
        /// Fields of the hash that argument 1 names, whether it is inline or a table.
        case fields
        /// Records of the table that argument 1 names: like `fields`, but with sequencers and consistency levels. A
        /// write may convert a hash to a table.
        case records
    }

    /// Another command that the enclosing command behaves as when `applies` is true of its arguments. The user then
    /// also needs the permissions of `command`.
    public struct Variant: Sendable {
        public let command: DataCommand
        public let applies: @Sendable (ParsedCommand) -> Bool
    }

    public private(set) var spec: CommandSpec
    /// The command's name or, for an alias such as `unlink`, the name of the original.
    public let canonicalName: String
    public let operation: StoreOperation
    /// The format of the reply; nil for a scan, whose `ScanRequest` carries the format.
    public let reply: ReplyFormat?
    public let variants: [Variant]
    /// The error to return for too few arguments, in place of the generic arity error; nil to use the generic one.
    public let usageError: DatabaseError?

    public init(
        _ spec: CommandSpec, _ operation: StoreOperation, reply: ReplyFormat? = nil,
        variants: [Variant] = [], usageError: DatabaseError? = nil
    ) {
        let isScan = if case .scan = operation { true } else { false }
        precondition(isScan == (reply == nil), "\(spec.name) must have exactly one reply format")
        self.spec = spec
        canonicalName = spec.name
        self.operation = operation
        self.reply = reply
        self.variants = variants
        self.usageError = usageError
    }

    public var target: Target {
        switch spec.group {
        case .hash: .fields
        case .rangekeeper: .records
        default: .keys
        }
    }

    func alias(_ name: String, summary: String) -> DataCommand {
        var alias = self
        alias.spec.name = name
        alias.spec.summary = summary
        return alias
    }

    /// All data commands except subcommands, in the order of COMMAND LIST.
    public static let topLevel: [DataCommand] = [
        HashCommands.basic, RecordCommands.basic, HashCommands.scans, [RecordCommands.list],
        HashCommands.counters, HashExpiryCommands.all, StringCommands.all, KeyCommands.all,
        KeyspaceCommands.all, [HashCommands.sample],
    ].flatMap { $0 }
}
