/// Estimates the CPU cost of copying or verifying records, as an equivalent number of bytes. It is not measured, so it
/// is deterministic and includes the work of the copy's other end.
public enum CopyCost {
    /// Records count as at least this many bytes on average, since a smaller one takes about as much CPU time.
    public static let recordBytesMin: UInt64 = 512

    public static func of(bytes: UInt64, records: UInt64) -> UInt64 {
        max(bytes, min(records, .max / recordBytesMin) * recordBytesMin)
    }
}
