/// Computes the latest time to which every table can be restored. Times are Unix milliseconds, or 0 for none.
public enum RecoveryPoint {
    /// Returns the latest recovery point: `now` minus the uploaders' lag, but no later than `lastGoodInspection` or the
    /// first gap in the backup.
    ///
    /// `lastGoodInspection` is set only while inspections of the destination fail, and `gapStarts` are the starts of
    /// the gaps that inspections found. `hasLostChanges` means that an uploader reports a gap. The result is 0 until an
    /// inspection has located one.
    public static func latest(
        now: UInt64, lagMillis: UInt64, lastGoodInspection: UInt64?, gapStarts: [UInt64],
        hasLostChanges: Bool
    ) -> UInt64 {
        guard !hasLostChanges || !gapStarts.isEmpty else { return 0 }
        return min(now - min(now, lagMillis), lastGoodInspection ?? .max, gapStarts.min() ?? .max)
    }
}
