import ShardCore

/// Totals of copied data. They are counted as reports arrive, because a short copy can begin and
/// end between two updates of the metrics.
public struct CopyTotals: Hashable, Sendable {
    /// The size of the copied keys and values.
    public private(set) var bytes: UInt64 = 0
    public private(set) var records: UInt64 = 0

    mutating func count(_ report: CopyReport, after previous: CopyReport?) {
        // A new leader of a copy counts from zero.
        let counted = previous.flatMap {
            $0.epoch == report.epoch && $0.bytes <= report.bytes && $0.records <= report.records
                ? $0 : nil
        }
        bytes &+= report.bytes - (counted?.bytes ?? 0)
        records &+= report.records - (counted?.records ?? 0)
    }
}
