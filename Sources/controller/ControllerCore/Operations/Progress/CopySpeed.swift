// The measured speed of a copy.

import KVBase

struct CopySpeed: Equatable, Sendable {
    /// Keeps the arithmetic from overflowing, whatever nodes report.
    static let bytesMax: UInt64 = 1 << 46
    /// With fewer bytes, fixed costs such as waiting for a heartbeat dominate a short time.
    static let significantBytes: UInt64 = 8 << 20

    var bytesPerSecond: UInt64
    /// The mean size of a record; nil if records are not counted.
    var recordBytes: UInt64?
    /// Client latency or other background work has held the copy back lately.
    var isThrottled = false

    /// In bytes per second; nil if the sample is too small.
    static func rate(of bytes: UInt64, in time: Nanoseconds) -> UInt64? {
        guard time >= .milliseconds(bytes < significantBytes ? 900 : 100) else { return nil }
        return max(1, min(bytes, bytesMax) * 1_000 / (time.count / 1_000_000))
    }

    func milliseconds(for bytes: UInt64) -> UInt64 {
        min(bytes, Self.bytesMax) * 1_000 / max(1, bytesPerSecond)
    }
}
