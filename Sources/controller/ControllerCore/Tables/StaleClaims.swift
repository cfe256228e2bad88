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

/// Tracks which table's claim in `_keys` each new claim must replace, because a claim overwrites
/// that of a higher table ID only if it names it. A repeated claim cannot overtake that of a later
/// swap: nodes execute commands in order, and reject them unless they lead the group.
struct StaleClaims: Sendable {
    /// Maps the table that has a name in the metadata to the table that still claims it in `_keys`.
    /// Its iteration order is never used.
    private var holders: [TableID: TableID] = [:]

    /// Returns the other table that still claims the name of `table` in `_keys`, or `.none`.
    func holder(ofNameOf table: TableID) -> TableID { holders[table] ?? TableID.none }

    mutating func expect(_ holder: TableID?, underNameOf table: TableID) { holders[table] = holder }

    /// Records the outcome of a claim. Returns true if it met another table's claim, which the next attempt replaces.
    mutating func shouldRepeat(_ table: TableID, after error: DatabaseError?) -> Bool {
        holders[table] = error?.table
        return holders[table] != nil
    }
}
