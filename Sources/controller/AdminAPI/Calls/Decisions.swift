// Entries of the decision log.

public struct DecisionsView: Codable, Sendable {
    public var decisions: [DecisionView]

    public init(decisions: [DecisionView]) {
        self.decisions = decisions
    }
}

public struct DecisionView: Codable, Sendable {
    public var number: UInt64
    public var at: UInt64
    /// The kind of entry: a controller `decision`, a change of `leaders`, or a `daemon` event.
    public var kind: String
    public var text: String
    public var nodes: [String]
    public var group: UInt32?
    public var shard: UInt32?
    public var operation: UInt32?
    public var check: CheckView?
    /// The decision in structured form.
    public var event: EventView?

    public init(
        number: UInt64, at: UInt64, kind: String, text: String, nodes: [String],
        group: UInt32? = nil, shard: UInt32? = nil, operation: UInt32? = nil,
        check: CheckView? = nil, event: EventView? = nil
    ) {
        self.number = number
        self.at = at
        self.kind = kind
        self.text = text
        self.nodes = nodes
        self.group = group
        self.shard = shard
        self.operation = operation
        self.check = check
        self.event = event
    }
}

public struct CheckView: Codable, Sendable {
    public var id: UInt64
    /// The load imbalance before a balancing decision: the busiest node's load in thousandths of the mean.
    /// `expectedPermille` is the imbalance predicted for afterwards, and `measuredPermille` the imbalance then
    /// measured.
    public var beforePermille: UInt32
    public var expectedPermille: UInt32
    public var measuredPermille: UInt32?
    /// Whether the balancer's predicted imbalance was reached: `pending`, `met`, `missed` or `inconclusive`.
    public var verdict: String

    public init(
        id: UInt64, beforePermille: UInt32, expectedPermille: UInt32,
        measuredPermille: UInt32? = nil, verdict: String
    ) {
        self.id = id
        self.beforePermille = beforePermille
        self.expectedPermille = expectedPermille
        self.measuredPermille = measuredPermille
        self.verdict = verdict
    }
}
