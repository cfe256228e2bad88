import BackupCore
import ControllerCore
import KVBase
import ShardCore

extension BackupHole {
    /// The most key ranges that one maintenance round selects for a new full copy. It is limited because the event loop
    /// looks up the shards of each range.
    private static let renewalsMax = 256

    /// Returns the key ranges most overdue for a new full copy, which lets deleted records expire from the backup.
    /// `keep` is the retention period. Times are in nanoseconds; `now` is nil while clocks disagree.
    static func renewals(
        in coverage: Coverage, of tables: [Table], _ streams: [(stream: TableID, range: KeyRange)],
        now: UInt64?, keep: UInt64
    ) -> [BackupHole] {
        guard let now, now > keep else { return [] }
        let renewal = PageRenewal(coverage, horizon: Sequencer(endOf: now - keep))
        let led = tables.filter { $0.quorum == nil }.map { (stream: $0.id, range: KeyRange.all) }
        let due = (led + streams).flatMap { table, range in
            renewal.due(of: table, in: range).map {
                // Dated when it became due, so that it first waits for copies that are in progress.
                BackupHole(
                    table: table, range: $0.range, known: Sequencer(endOf: $0.copied.time + keep),
                    isCut: true)
            }
        }
        return Array(due.sorted { $0.known < $1.known }.prefix(renewalsMax))
    }
}
