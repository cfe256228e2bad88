// What nodes report of large keys. Tools rely on the same limits when they merge the reports.

public enum LargeKeyLimits {
    /// Smaller values are never reported.
    public static let valueBytesMin = 64 << 10
    /// Longer keys are cut to this length.
    public static let keyBytesMax = 128
}
