/// Computes the latest time to which every table can be restored. Times are Unix milliseconds, or 0 for none.
public enum RecoveryPoint {
    /// Returns the latest recovery point. The uploaders' lag counts only as far as the last
    /// inspection of the destination confirms it.
    ///
    /// `lastGoodInspection` is set while inspections fail, and `gapStarts` are the starts of the gaps that they found.
    /// `hasLostChanges` means that an uploader reports a gap, which no inspection may have located yet.
    public static func latest(
        now: UInt64, lagMillis: UInt64, lastGoodInspection: UInt64?, gapStarts: [UInt64],
        hasLostChanges: Bool
    ) -> UInt64 {
        guard !hasLostChanges || !gapStarts.isEmpty else { return 0 }
        return min(now - min(now, lagMillis), lastGoodInspection ?? .max, gapStarts.min() ?? .max)
    }
}
