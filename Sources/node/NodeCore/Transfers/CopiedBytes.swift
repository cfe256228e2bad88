/// Counts the bytes of a copy, and decides when to report them. The controller times a copy by when its progress arrives, so a
/// late report distorts the estimate.
public struct CopiedBytes: Sendable {
    public static let ofSnapshot = CopiedBytes(stepMin: 1)
    /// Small steps of shard copies are too frequent for a heartbeat each.
    public static let ofShard = CopiedBytes(stepMin: 2 << 20)

    private let stepMin: UInt64
    /// Nil until the first update.
    public private(set) var total: UInt64?

    private init(stepMin: UInt64) { self.stepMin = stepMin }

    /// Returns whether to report now. The total falls when a copy restarts.
    public mutating func update(to bytes: UInt64) -> Bool {
        defer { total = bytes }
        return bytes - min(bytes, total ?? 0) >= stepMin
    }

    /// Returns whether to report now.
    public mutating func add(_ bytes: UInt64) -> Bool { update(to: (total ?? 0) + bytes) }
}
