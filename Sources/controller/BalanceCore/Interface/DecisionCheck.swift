import KVBase

/// A balancing prediction and its verdict. Imbalances are the load per weight of the busiest node,
/// in thousandths of the cluster's mean. `before` and `expected` come from the costs of groups,
/// `measured` from the CPU time of nodes.
public struct DecisionCheck: Hashable, Sendable {
    /// Whether the measured imbalance confirmed the prediction. The raw values are persisted, and must not change.
    public enum Verdict: UInt8, CaseIterable, Sendable {
        case pending = 0
        case met = 1
        case missed = 2
        /// The workload or the cluster changed, so the measurement says nothing about the decision.
        case inconclusive = 3
    }

    /// The ID of the balancing round, which all of its steps and its verdict carry.
    public var id: UInt64
    public var before: UInt32
    public var expected: UInt32
    public var measured: UInt32?
    public var verdict: Verdict

    public init(
        id: UInt64, before: UInt32, expected: UInt32, measured: UInt32? = nil,
        verdict: Verdict = .pending
    ) {
        self.id = id
        self.before = before
        self.expected = expected
        self.measured = measured
        self.verdict = verdict
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.readUInt64()
        before = try reader.readUInt32()
        expected = try reader.readUInt32()
        measured = try reader.readBool() ? try reader.readUInt32() : nil
        verdict = try reader.readEnum()
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(before)
        writer.write(expected)
        writer.write(measured != nil)
        if let measured { writer.write(measured) }
        writer.write(verdict.rawValue)
    }
}
