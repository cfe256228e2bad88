// What a rule asks the controller to do.

import BalanceCore
import KVBase

struct Proposal: Sendable {
    enum Action: Sendable {
        /// Splits, moves or merges shards.
        case shards(ShardPlan)
        /// Replaces or adds a replica.
        case replica(Replacement)
        /// Rolls back a replacement in progress.
        case abandon(OperationRecord)
        /// Cancels a split, move or merge that a rule started, if it can still be cancelled.
        case cancel(OperationID)
        /// Records that this table and the tables colocated with it are all in one group again.
        case endReunion(TableID)
        /// Releases a table whose transactions have stopped from its colocated set.
        case endColocation(TableID)
        case hintReplicas(GroupID, HintedHandoffRule.Change)
        case dissolve(GroupID)
        /// Puts an empty node into the spare pool.
        case makeSpare(NodeID)
        /// Tests the data backup by restoring the next table in rotation.
        case drill
        /// Verifies all tables.
        case verify
        /// Writes the rule's own state to the metadata store, so that it survives a controller failover.
        case persist(MetadataTransaction)
        /// Transfers the group's leadership. The reason is logged once the leader has changed.
        case transferLeader(GroupID, to: NodeID)
        /// Holds an election although the group has a leader.
        case nominate(GroupID)
        /// Logs once that the rule takes no action, and why. `isRefused` is then true for the subject for a minute.
        case refusal(Refusals.Subject)
        /// Like `refusal`, but logs only the proposal's `reason`, without the prefix that the rule takes no action.
        case noteOnce(Refusals.Subject, nodes: [NodeID] = [])
        /// Writes the proposal's `reason` to the event log, as an entry about the given nodes and group.
        case note(nodes: [NodeID] = [], group: GroupID = .none)
    }

    var action: Action
    /// The rule whose mode decides whether the action starts, waits for `kvctl ops apply`, or is
    /// dropped. Operations and refusals need one; other actions may have nil.
    var origin: RuleName?
    /// The mode to use instead of the mode of `origin`, for a rule whose mode depends on what it acts on. Usually nil.
    var mode: RuleMode?
    var reason = ""
    /// For a `note`, the balancer's prediction or its outcome, to store with the log entry.
    var check: DecisionCheck?
    /// For a `note` that concerns several groups, those groups.
    var groups: [GroupID] = []
}

extension OperationRecord {
    /// The rule that started or proposed the operation, or nil if no rule did.
    var rule: RuleName? { RuleName(rawValue: origin) }

    /// Whether the controller chose what to move: for a rule, or as a part of another operation such as a rebalance.
    var isAutomatic: Bool { rule != nil || parent != .none }
}
