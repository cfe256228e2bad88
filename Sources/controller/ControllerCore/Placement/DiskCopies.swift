import BalanceCore
import KVBase
import ShardCore

/// Counts the replica copies that each disk receives, and decides whether it can take another.
///
/// A disk receives one large copy at a time, because two would both finish later. Small copies spend most of their time
/// in round trips, so they run together.
struct DiskCopies: Sendable {
    /// The most bytes that copies to one disk may have together: what the slowest repair copies in a second.
    static let sharedBytesMax: UInt64 = 8 << 20

    /// The bytes on their way to each disk. For look-up only.
    private var loads: [SpaceReport.DiskID: UInt64] = [:]

    /// Counts the copies of `operations`. `bytes` returns the size of a group.
    init(_ operations: some Sequence<OperationRecord>, bytes: (GroupID) -> UInt64) {
        for record in operations { add(bytes(record.group), to: record.new) }
    }

    mutating func add(_ bytes: UInt64, to target: Placement) {
        loads[target.diskID, default: 0] += bytes
    }

    /// Whether a copy of `bytes` to the disk of `target` may start now.
    func admits(_ bytes: UInt64, to target: Placement) -> Bool {
        loads[target.diskID] == nil || isSmall(with: bytes, at: target)
    }

    /// Whether all copies to the disk of `target` take about a second, even with `bytes` more.
    func isSmall(with bytes: UInt64, at target: Placement) -> Bool {
        (loads[target.diskID] ?? 0) + bytes <= Self.sharedBytesMax
    }
}
