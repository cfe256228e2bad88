import KVBase

struct CopySpeed: Equatable, Sendable {
    /// Byte counts are capped at this, so that no report can overflow the arithmetic.
    static let bytesMax: UInt64 = 1 << 46
    /// The smallest copy whose time is a useful sample. In smaller ones, fixed costs such as
    /// waiting for a heartbeat dominate.
    static let significantBytes: UInt64 = 8 << 20

    var bytesPerSecond: UInt64
    /// The mean size of a record; nil if records are not counted.
    var recordBytes: UInt64?
    /// Whether clients or other background work has slowed the copy recently.
    var isThrottled = false

    /// Returns bytes per second, or nil if the sample is too short.
    static func rate(of bytes: UInt64, in time: Nanoseconds) -> UInt64? {
        guard time >= .milliseconds(bytes < significantBytes ? 900 : 100) else { return nil }
        return max(1, min(bytes, bytesMax) * 1_000 / (time.count / 1_000_000))
    }

    func milliseconds(for bytes: UInt64) -> UInt64 {
        min(bytes, Self.bytesMax) * 1_000 / max(1, bytesPerSecond)
    }
}
