// Wall-clock timestamps, used for record expiry times.

/// A wall-clock time, in whole milliseconds since 1970.
public struct Timestamp: Hashable, Comparable, Sendable {
    public var milliseconds: UInt64
    public init(milliseconds: UInt64) { self.milliseconds = milliseconds }
    /// Later than every real time. It means that there is no deadline.
    public static let never = Timestamp(milliseconds: .max)

    /// The time of a sequencer, which may be ahead of every clock.
    public init(_ sequencer: Sequencer) { milliseconds = sequencer.time / 1_000_000 }

    public static func < (left: Timestamp, right: Timestamp) -> Bool {
        left.milliseconds < right.milliseconds
    }

    /// Adds milliseconds, saturating at `never`.
    public static func + (left: Timestamp, milliseconds: UInt64) -> Timestamp {
        let (sum, overflow) = left.milliseconds.addingReportingOverflow(milliseconds)
        return overflow ? .never : Timestamp(milliseconds: sum)
    }
}
