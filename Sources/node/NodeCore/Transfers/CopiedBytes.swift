/// Counts the bytes of a copy, and decides when to report them. The controller times a copy by when its progress arrives, so a
/// late report distorts the estimate.
public struct CopiedBytes: Sendable {
    public static let ofSnapshot = CopiedBytes(stepMin: 1)
    /// A new counter for a shard copy. It asks for a report only after a step of 2 MiB or more, because smaller steps
    /// are too frequent for a heartbeat each.
    public static let ofShard = CopiedBytes(stepMin: 2 << 20)

    private let stepMin: UInt64
    /// The bytes copied so far, or nil until the first update.
    public private(set) var total: UInt64?

    private init(stepMin: UInt64) { self.stepMin = stepMin }

    /// Sets the total to `bytes`, and returns whether it has grown enough to be reported at once. The total falls when
    /// a copy restarts.
    public mutating func update(to bytes: UInt64) -> Bool {
        defer { total = bytes }
        return bytes - min(bytes, total ?? 0) >= stepMin
    }

    /// Adds `bytes` to the total, and returns whether that step is large enough to be reported at once.
    public mutating func add(_ bytes: UInt64) -> Bool { update(to: (total ?? 0) + bytes) }
}
