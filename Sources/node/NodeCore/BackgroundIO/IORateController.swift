/// Adapts the rate of background work: small increases while client requests are fast, and a large decrease otherwise.
/// A minimum rate ensures that every copy finishes. Rates are in `CopyCost` per second.
struct IORateController: Sendable {
    /// The minimum rate. It takes a few percent of a core, so latency that remains at this rate has another cause.
    static let floor: UInt64 = 4 << 20
    /// Latency that background work does not cause lowers the rate no further than this.
    static let moderate: UInt64 = 16 << 20
    /// The initial rate of a copy on a node that has client requests.
    static let cautious: UInt64 = 24 << 20
    /// Background work up to this rate does not show in client latency.
    static let negligible: UInt64 = 2 << 20
    /// The rate stops rising when the clients' p99 latency exceeds this percentage of its bound.
    private static let steadyStrain: UInt32 = 80
    /// After this many adjustments near the minimum rate, the p99 no longer includes requests from a higher rate.
    private static let probeLength = 4
    /// For how many adjustments the rate stays at least `moderate` after the minimum rate has failed to help clients.
    private static let exemptionLength = 20

    private(set) var rate = IOBudget.unlimited
    /// The highest strain since the last adjustment.
    private var worstStrain: UInt32 = 0
    /// Consecutive adjustments at which work ran near the floor.
    private var slowAdjustments = 0
    /// The remaining adjustments for which the rate stays at least `moderate`, because slowing down did not help
    /// clients.
    private var exemptAdjustments = 0

    /// The next adjustment will not lower or hold the rate, unless a higher strain is observed first.
    var hasHeadroom: Bool { worstStrain <= Self.steadyStrain }

    /// Records the `ForegroundLatency.strain` of a node that takes part in the work.
    mutating func observe(strain: UInt32) {
        worstStrain = max(worstStrain, strain)
        if strain > 0, rate == IOBudget.unlimited { rate = Self.cautious }
    }

    /// Sets the next rate. With clients it stays near `used`, the recent throughput, since a much higher rate is
    /// untested.
    mutating func adjust(used: UInt64) {
        defer { worstStrain = 0 }
        let isWorking = used > Self.negligible
        slowAdjustments = isWorking && used <= 2 * Self.floor ? slowAdjustments + 1 : 0
        exemptAdjustments = max(0, exemptAdjustments - 1)
        switch worstStrain {
        case 0:
            // Clients that a copy has stalled look like no clients, so a running copy does not jump to full speed.
            rate = isWorking ? min(IOBudget.unlimited, rate * 4) : IOBudget.unlimited
        case ...100:
            let step = hasHeadroom ? rate / 8 : 0
            rate = min(rate + step, Self.cautious + 2 * used, IOBudget.unlimited - 1)
        default:
            if slowAdjustments >= Self.probeLength { exemptAdjustments = Self.exemptionLength }
            var lowest = isWorking ? Self.floor : min(rate, Self.moderate)
            if exemptAdjustments > 0 { lowest = Self.moderate }
            rate = max(lowest, min(rate, Self.moderate + used) / 10 * 6)
        }
    }
}
