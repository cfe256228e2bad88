// Measured rates of copies and verifications, and the time estimates that follow from them.

import KVBase
import ShardCore

/// Rates are bytes per second, of the newest work that could be timed; nil when there was none.
public struct CopyRates: Sendable {
    var shard: UInt64?
    var replica: UInt64?
    private var verification: UInt64?

    /// With fewer bytes, fixed costs such as waiting for a heartbeat dominate a short time.
    private static let significantBytes: UInt64 = 8 << 20
    /// Keeps the arithmetic from overflowing, whatever nodes report.
    private static let bytesMax: UInt64 = 1 << 50

    /// Nil if the sample is too small.
    static func rate(of bytes: UInt64, in time: Nanoseconds) -> UInt64? {
        guard time >= .milliseconds(bytes < significantBytes ? 900 : 250) else { return nil }
        return max(1, min(bytes, bytesMax) * 1_000 / (time.count / 1_000_000))
    }

    mutating func didVerify(_ bytes: UInt64, in time: Nanoseconds) {
        guard bytes >= Self.significantBytes else { return }
        verification = Self.rate(of: bytes, in: time) ?? verification
    }

    /// To copy some bytes at `rate`, and then to verify some.
    public func seconds(toCopy bytes: UInt64, at rate: UInt64, verify verified: UInt64 = 0)
        -> UInt64
    {
        Self.rounded(
            milliseconds: Self.milliseconds(for: bytes, at: rate)
                + millisecondsToVerify(verified, copiedAt: rate))
    }

    /// Of a verification that has run for `elapsed`.
    public func seconds(toVerify bytes: UInt64, after elapsed: Nanoseconds) -> UInt64 {
        let total = millisecondsToVerify(bytes, copiedAt: shard ?? 0)
        return Self.rounded(milliseconds: total - min(total, elapsed.count / 1_000_000))
    }

    /// To copy and verify a shard.
    func seconds(toMove bytes: UInt64) -> UInt64? {
        bytes == 0 ? 0 : shard.map { seconds(toCopy: bytes, at: $0, verify: bytes) }
    }

    /// To fill new replicas: one at a time on each disk, and `parallelMax` in all.
    func seconds(toFill plans: [Replacement], parallelMax: UInt64) -> UInt64? {
        let byDisk = Dictionary(plans.map { ($0.new, $0.bytes) }, uniquingKeysWith: +).values
        let longest = max(byDisk.max() ?? 0, byDisk.reduce(0, +) / parallelMax)
        return longest == 0 ? 0 : replica.map { seconds(toCopy: longest, at: $0) }
    }

    /// Until one was timed, it is assumed to take half of the copy's time, since it only reads. A slow copy
    /// is probably held back by `copy.rate`, which does not apply to it.
    private func millisecondsToVerify(_ bytes: UInt64, copiedAt rate: UInt64) -> UInt64 {
        Self.milliseconds(for: bytes, at: verification ?? max(2 * rate, 32 << 20))
    }

    private static func milliseconds(for bytes: UInt64, at rate: UInt64) -> UInt64 {
        min(bytes, bytesMax) * 1_000 / max(1, rate)
    }

    private static func rounded(milliseconds: UInt64) -> UInt64 {
        max(1, (milliseconds + 500) / 1_000)
    }
}
