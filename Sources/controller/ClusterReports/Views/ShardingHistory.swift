import AdminAPI
import KVBase
import ShardCore

/// Sums the routers' reports of the last day, to tell whether an unsharded database receives commands that would be
/// refused if it were sharded.
public struct ShardingHistory: Sendable {
    /// The summed reports of one hour. Counts expire an hour at a time, so that a corrected application gets a new
    /// verdict.
    private struct Period {
        let start: Instant
        var requests: UInt64 = 0
        var refusals: [String: UInt64] = [:]
    }

    private struct Database {
        let table: TableID
        /// The database's hourly counts, from oldest to newest.
        var periods: [Period] = []
    }

    private static let periodLength = Nanoseconds.seconds(3_600)
    private static let retention = Nanoseconds.seconds(24 * 3_600)
    /// Limits the command names for which a period counts refusals, to bound its memory. Routers report fewer names
    /// than this.
    private static let namesMax = 256
    private static let shownNamesMax = 10

    private var databases: [DatabaseID: Database] = [:]

    public init() {}

    public mutating func record(_ report: ShardingReport, now: Instant) {
        var periods = periods(of: report.database, report.table, now: now)
        var period = Period(start: now)
        if let last = periods.last, now - last.start < Self.periodLength {
            period = periods.removeLast()
        }
        period.requests = Self.sum(period.requests, report.requests)
        if period.refusals.count < Self.namesMax {
            period.refusals.merge(
                report.refusals.sorted { $0.key < $1.key }.prefix(Self.namesMax).map {
                    ($0.key, $0.value)
                },
                uniquingKeysWith: Self.sum)
        }
        databases[report.database] = Database(table: report.table, periods: periods + [period])
    }

    /// Returns whether the recent traffic of the unsharded `database`, which is stored in `table`, would work after
    /// sharding, with the commands that would be refused most often.
    public func view(of database: DatabaseID, _ table: TableID, now: Instant) -> ShardingView {
        let periods = periods(of: database, table, now: now)
        let refusals = periods.reduce(into: [:]) {
            $0.merge($1.refusals, uniquingKeysWith: Self.sum)
        }
        let requests = periods.map(\.requests).reduce(0, Self.sum)
        let refused = refusals.values.reduce(0, Self.sum)
        let verdict =
            periods.isEmpty ? "unknown" : refused > 0 ? "no" : requests > 0 ? "yes" : "idle"
        let frequent = refusals.sorted { ($1.value, $0.key) < ($0.value, $1.key) }
        return ShardingView(
            database: database.number, verdict: verdict,
            seconds: periods.first.map { (now - $0.start).count / 1_000_000_000 } ?? 0,
            // A transaction can be counted for its keys, and again for each of its scripts.
            requests: max(requests, refused), refused: refused,
            commands: frequent.prefix(Self.shownNamesMax).map {
                ShardingView.Command(name: $0.key, refused: $0.value)
            })
    }

    private func periods(of database: DatabaseID, _ table: TableID, now: Instant) -> [Period] {
        guard let known = databases[database], known.table == table else { return [] }
        return known.periods.filter { now - $0.start < Self.retention }
    }

    /// Returns `a + b`, capped at the largest count that clients can read as a signed integer.
    private static func sum(_ a: UInt64, _ b: UInt64) -> UInt64 {
        let limit = UInt64(Int64.max)
        return min(min(a, limit) + min(b, limit), limit)
    }
}
