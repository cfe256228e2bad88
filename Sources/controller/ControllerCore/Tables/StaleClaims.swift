// Claims in `_keys` that name the wrong table: after a swap, or in records recovered from the other side of one.

import KVBase
import ShardCore
import ValueCore

/// A command that claims a table's name in `_keys`.
struct NameClaim {
    var table: TableID
    var leader: NodeID
    var command: NodeCommand.Action

    var request: OperationAction { .request(command, to: leader, about: .name(table)) }
}

/// A claim replaces that of a higher table ID only if it names it. A repeated claim cannot overtake that of a later
/// swap: nodes execute commands in order, and reject them unless they lead the group.
struct StaleClaims: Sendable {
    /// By the table that has the name in the metadata. For look-up only.
    private var holders: [TableID: TableID] = [:]

    /// The table whose claim `table` has to replace, or `.none`.
    func holder(ofNameOf table: TableID) -> TableID { holders[table] ?? TableID.none }

    mutating func expect(_ holder: TableID?, underNameOf table: TableID) { holders[table] = holder }

    /// Takes the outcome of a claim. True if it met another table's claim, which the next attempt replaces.
    mutating func shouldRepeat(_ table: TableID, after error: DatabaseError?) -> Bool {
        holders[table] = error?.table
        return holders[table] != nil
    }
}
