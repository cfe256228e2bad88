// The CPU time of copying or verifying records, expressed in bytes.

/// The CPU cost of a copy. It is estimated rather than measured, so it is deterministic and
/// includes the work of the copy's other end.
public enum CopyCost {
    /// A smaller record takes about as much CPU time as one of this size.
    public static let recordBytesMin: UInt64 = 512

    public static func of(bytes: UInt64, records: UInt64) -> UInt64 {
        max(bytes, min(records, .max / recordBytesMin) * recordBytesMin)
    }
}
