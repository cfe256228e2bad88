/// Chooses how many bytes of a bulk transfer are ingested at once. A slice is one table file and the unit of progress,
/// so slices start small in a slow copy, and grow with it to keep the number of files low.
public enum SliceSize {
    public static let bytesMin = 16 << 10
    public static let bytesMax = 32 << 20
    /// The size of a fast copy's first slices, small enough for pulling and ingesting to overlap even in a short copy.
    private static let initialBytesMax: UInt64 = 8 << 20
    /// The rate, in bytes per second, from which a copy is fast.
    private static let fastRate: UInt64 = 12 << 20

    /// The size of the next slice, for a copy that runs at `rate` bytes per second and has `copied` bytes so far.
    public static func bytes(rate: UInt64, copied: UInt64) -> Int {
        let wanted = max(
            rate >= fastRate ? initialBytesMax : rate / 4, copied / 16)
        return min(bytesMax, max(bytesMin, Int(clamping: wanted)))
    }
}
