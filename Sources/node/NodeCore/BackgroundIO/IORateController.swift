/// Adapts the rate of background work: small increases while client requests are fast, and a large decrease otherwise.
/// A minimum rate ensures that every copy finishes. Rates are in `CopyCost` per second.
struct IORateController: Sendable {
    /// The minimum rate. It takes a few percent of a core, so latency that remains at this rate has another cause.
    static let floor: UInt64 = 4 << 20
    /// The lower bound of the rate while high client latency is not caused by background work.
    static let moderate: UInt64 = 16 << 20
    /// The initial rate of a copy on a node that has client requests.
    static let cautious: UInt64 = 24 << 20
    /// The throughput up to which background work is assumed not to affect client latency.
    static let negligible: UInt64 = 2 << 20
    /// The rate stops rising when the clients' p99 latency exceeds this percentage of its bound.
    private static let steadyStrain: UInt32 = 80
    /// The number of consecutive adjustments near the minimum rate after which high client latency is attributed to
    /// another cause. By then, the p99 no longer includes requests from the time of a higher rate.
    private static let probeLength = 4
    /// For how many adjustments the rate stays at least `moderate` after the minimum rate has failed to help clients.
    private static let exemptionLength = 20

    private(set) var rate = IOBudget.unlimited
    /// The highest p99 client latency observed since the last adjustment, as a percentage of its bound.
    private var worstStrain: UInt32 = 0
    /// The number of consecutive adjustments at which background work ran near the minimum rate, `floor`.
    private var slowAdjustments = 0
    /// The remaining adjustments for which the rate stays at least `moderate`, because slowing down did not help
    /// clients.
    private var exemptAdjustments = 0

    /// Whether client latency has been low enough since the last adjustment for the next one to raise the rate.
    var hasHeadroom: Bool { worstStrain <= Self.steadyStrain }

    /// Records the p99 client latency, as a percentage of its bound, of a node that takes part in the work. A nonzero
    /// value means that the node has clients, which lowers an unlimited rate to `cautious` at once.
    mutating func observe(strain: UInt32) {
        worstStrain = max(worstStrain, strain)
        if strain > 0, rate == IOBudget.unlimited { rate = Self.cautious }
    }

    /// Raises or lowers `rate` according to the worst client latency since the last adjustment. With clients, the rate
    /// stays near `used`, the recent throughput, since the effect of a much higher rate is untested.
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
