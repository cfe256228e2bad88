// Balances nodes by cost.

import KVBase

public struct Balancer: Sendable {
    /// In order of ids.
    public var nodeLoads: [NodeLoad] { [] }
    /// Of the busiest node, in thousandths; 1,000 in an idle cluster.
    public var imbalance: Int { 1_000 }
    /// Busiest first.
    public var overloads: [Overload] { [] }
    /// Bytes of the hourly budget that are in use.
    public var budgetUsed: Int { 0 }
    /// Whether a round has steps that have not finished.
    public var isActive: Bool { false }

    /// `firstCheckID` must exceed the ids of earlier controllers: the wall clock in milliseconds does.
    public init(firstCheckID: UInt64) {}

    /// Call once a second, and also when a step has ended, so that the next starts without a pause.
    public mutating func evaluate(
        _ snapshot: LoadSnapshot, shards: any ShardSource, now: Instant
    ) -> BalanceOutput { BalanceOutput() }

    /// The step could not be started. The balancer plans without it for a while.
    public mutating func refused(_ step: BalanceStep, reason: String, now: Instant) {}

    /// The steps of a round that an operator asks for, in order, regardless of modes, waiting times,
    /// backoff and budget. Equal `newGroup` destinations mean the same group.
    public func preview(
        _ snapshot: LoadSnapshot, shards: any ShardSource, now: Instant
    ) -> [BalanceStep] { [] }

    /// The smoothed load of a group.
    public func load(of group: GroupID) -> Load { .zero }

    // MARK: Vetoes for rules that count leaders, replicas or bytes

    public func allowsTransfer(of group: GroupID, to node: NodeID) -> Bool { true }

    public func allowsReplicaMove(of group: GroupID, from: NodeID, to: NodeID) -> Bool { true }

    /// Also for merges, with `from == to` if nothing moves.
    public func allowsShardMove(of load: Load, from: GroupID, to: GroupID) -> Bool { true }
}
