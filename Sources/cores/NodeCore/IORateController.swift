// How much background I/O a disk can do before clients notice.

import KVBase

/// Adapts the background I/O rate, in bytes per second: small increases while client requests are
/// fast, a large decrease otherwise. A minimum rate ensures that every copy finishes.
struct IORateController: Sendable {
    static let floor: UInt64 = 16 << 20
    /// Where a copy starts when there are client requests.
    static let cautious: UInt64 = 24 << 20
    /// Background I/O up to this rate does not show in client latency.
    static let negligible: UInt64 = 2 << 20
    /// Above this strain the rate stops rising.
    private static let steadyStrain: UInt32 = 80

    private(set) var rate = IOBudget.unlimited
    /// Since the last adjustment.
    private var worstStrain: UInt32 = 0

    /// `strain`: `ForegroundLatency.strain` of a node that is involved.
    mutating func observe(strain: UInt32) {
        worstStrain = max(worstStrain, strain)
        if strain > 0, rate == IOBudget.unlimited { rate = Self.cautious }
    }

    /// `used`: the recent throughput. A rate far above it is untested, so the new rate stays near it while there are clients.
    mutating func adjust(used: UInt64) {
        defer { worstStrain = 0 }
        switch worstStrain {
        case 0:
            // Clients that a copy has stalled look like no clients, so a running copy does not jump to full speed.
            rate = used <= Self.negligible ? IOBudget.unlimited : min(IOBudget.unlimited, rate * 4)
        case ...100:
            let step = worstStrain <= Self.steadyStrain ? rate / 8 : 0
            rate = min(rate + step, Self.cautious + 2 * used, IOBudget.unlimited - 1)
        default:
            rate = max(Self.floor, min(rate, Self.floor + used) / 10 * 6)
        }
    }
}
