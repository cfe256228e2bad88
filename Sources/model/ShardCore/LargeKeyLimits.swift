// What nodes report of large keys. Tools rely on the same limits when they merge the reports.

public enum LargeKeyLimits {
    /// Values of fewer bytes than this are never reported as large keys.
    public static let valueBytesMin = 64 << 10
    /// Reported keys are truncated to this many bytes.
    public static let keyBytesMax = 128
}
