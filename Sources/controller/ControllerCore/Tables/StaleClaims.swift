// Claims in `_keys` that name the wrong table: after a swap, or in records recovered from the other side of one.

import KVBase
import ShardCore
import ValueCore

/// A command that reserves a table's name in `_keys`, with the node to send it to.
struct NameClaim {
    var table: TableID
    var leader: NodeID
    var command: NodeCommand.Action

    var request: OperationAction { .request(command, to: leader, about: .name(table)) }
}

/// Tracks the table names that are still reserved (claimed) for the wrong table in `_keys`, as after a table swap. A
/// new claim overwrites a claim by a table with a higher ID only if it names that table, so the controller must
/// remember the stale holder.
///
/// A repeated claim cannot overtake the claim of a later swap: nodes execute commands in order, and reject them unless
/// they lead the group.
struct StaleClaims: Sendable {
    /// Maps the table that has a name in the metadata to the table that still claims it in `_keys`.
    /// Its iteration order is never used.
    private var holders: [TableID: TableID] = [:]

    /// Returns the other table for which the name of `table` is still reserved in `_keys`, or `.none`.
    func holder(ofNameOf table: TableID) -> TableID { holders[table] ?? TableID.none }

    mutating func expect(_ holder: TableID?, underNameOf table: TableID) { holders[table] = holder }

    /// Records the outcome of an attempt to reserve the table's name in `_keys`. Returns true if the name was reserved
    /// for another table, so that the attempt must be repeated to replace that reservation.
    mutating func shouldRepeat(_ table: TableID, after error: DatabaseError?) -> Bool {
        holders[table] = error?.table
        return holders[table] != nil
    }
}
