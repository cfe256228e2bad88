import KVBase

/// Repeated aborts of one script or command on one table, each because the call exceeded a limit on the leader, such as
/// on time or memory.
public struct AbortedCommand: Hashable, Sendable {
    /// The table that holds the Redis database on which the calls ran.
    public var table: TableID
    /// What was aborted: `script` followed by the script's digest, the name of a command, or `transaction`.
    public var name: String
    public var count: UInt64
    /// The time since the first abort of the series.
    public var age: Nanoseconds

    public init(table: TableID, name: String, count: UInt64, age: Nanoseconds) {
        self.table = table
        self.name = name
        self.count = count
        self.age = age
    }
}

/// Counts the scripts and commands that a node recently aborted at a limit, by table and name, for its telemetry.
public struct AbortedCommands: Sendable {
    /// The time without a further abort after which a script's or command's count is discarded.
    public static let quietTime = Nanoseconds.seconds(300)
    /// The most distinct pairs of table and command whose aborts are counted and reported.
    public static let seriesMax = 32

    private struct Series {
        let table: TableID
        let name: String
        let first: Instant
        var last: Instant
        var count: UInt64 = 1
    }

    private var series: [Series] = []

    public init() {}

    public mutating func record(_ name: String, in table: TableID, now: Instant) {
        series.removeAll { now - $0.last >= Self.quietTime }
        if let index = series.firstIndex(where: { $0.table == table && $0.name == name }) {
            series[index].count += 1
            series[index].last = now
            return
        }
        // An application that builds its scripts from data has a new name for each call, and must not displace a
        // script that keeps failing.
        if series.count == Self.seriesMax {
            let least = series.indices.min {
                (series[$0].count, series[$0].last) < (series[$1].count, series[$1].last)
            }
            series.remove(at: least!)
        }
        series.append(Series(table: table, name: name, first: now, last: now))
    }

    /// Returns the abort counts of the scripts and commands that were last aborted within `quietTime`.
    public func report(now: Instant) -> [AbortedCommand] {
        series.filter { now - $0.last < Self.quietTime }.map {
            AbortedCommand(table: $0.table, name: $0.name, count: $0.count, age: now - $0.first)
        }
    }
}
