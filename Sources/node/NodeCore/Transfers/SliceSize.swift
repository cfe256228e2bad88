// How much of a bulk transfer is ingested at once.

/// A slice becomes one table file, and is the unit of progress. So it is small while a slow copy is young, and grows
/// with the copy, which keeps the number of files low.
public enum SliceSize {
    public static let bytesMin = 16 << 10
    public static let bytesMax = 32 << 20
    /// Keeps pulling and ingesting overlapped in a short, fast copy.
    private static let initialBytesMax: UInt64 = 8 << 20

    /// The size of the next slice, for a copy that runs at `rate` bytes per second and has `copied` bytes so far.
    public static func bytes(rate: UInt64, copied: UInt64) -> Int {
        let wanted = max(
            rate >= IORateController.moderate * 3 / 4 ? initialBytesMax : rate / 4, copied / 16)
        return min(bytesMax, max(bytesMin, Int(clamping: wanted)))
    }
}
