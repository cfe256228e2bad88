// The commands that a leader can evaluate.

import RESP
import RedisCommands

public enum LeaderCommands {
    /// The commands that only leaders implement, such as the list commands. Routers add them to their command table.
    public static let native: [LeaderCommand] = [
        ListCommands.all, ListPopCommands.all, SetCommands.all, SetAlgebraCommands.all,
        SortedSetCommands.all, SortedSetRangeCommands.all, SortedSetPopCommands.all,
        SortedSetAlgebraCommands.all, StreamCommands.all, StreamInfo.commands,
        [StreamRead.command], groupCommands,
        Sort.commands, BitCommands.all, BitField.commands,
        [CommonSubsequence.command, Salvage.command],
    ].flatMap { $0 }

    /// The routers' `DataCommand`s on keys and hash fields, wrapped so that a leader can evaluate them. Scans of all
    /// keys are left out. Includes subcommands, such as `object|encoding`.
    public static let adapted: [LeaderCommand] = (DataCommand.topLevel + ObjectCommands.all)
        .filter { $0.target != .records && $0.spec.access != .allNames }
        .map(LeaderCommand.init(adapting:))

    private static let index = CommandIndex(native + adapted)

    private static let recordIndex = CommandIndex(
        DataCommand.topLevel.filter { $0.target == .records }.map(LeaderCommand.init(adapting:)) + [
            RecordOperations.identity, KeySize.command,
        ] + KeyTransfer.commands)

    private static let groupCommands =
        [StreamGroupRead.command] + StreamGroupCommands.all + StreamPendingCommands.all
        + StreamClaim.commands

    /// The name of an internal command whose reply changes when a hash is deleted or replaced. With it, a router that
    /// reads a large hash in parts can tell whether all parts came from the same hash.
    public static let hashIdentity = "kv.identity"

    /// Like `find`, but also finds the record commands such as `KV.GET` and internal ones, which scripts cannot call.
    public static func findIncludingRecords(_ command: ParsedCommand) -> LeaderCommand? {
        index.find(command) ?? recordIndex.find(command)
    }

    /// Looks up a command by its name, ignoring case. It does not check the arity.
    public static func find(_ command: ParsedCommand) -> LeaderCommand? { index.find(command) }
}
