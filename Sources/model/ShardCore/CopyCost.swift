/// Estimates the CPU cost of copying or verifying records, as an equivalent number of bytes. The cost is computed
/// rather than measured, so it is deterministic and covers the work of both sender and receiver.
public enum CopyCost {
    /// Records count as at least this many bytes on average, since a smaller one takes about as much CPU time.
    public static let recordBytesMin: UInt64 = 512

    public static func of(bytes: UInt64, records: UInt64) -> UInt64 {
        max(bytes, min(records, .max / recordBytesMin) * recordBytesMin)
    }
}
