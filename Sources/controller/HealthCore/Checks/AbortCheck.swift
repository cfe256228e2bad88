// RK093: a script or command keeps being aborted at a limit.

import KVBase
import TelemetryCore

public enum AbortCheck {
    /// The fewest aborts of one script or command that raise a finding, so that a single mistake raises none.
    private static let abortsMin: UInt64 = 3
    private static let namesMax = 3

    /// Returns a finding for each table on which a script or command was aborted at least `abortsMin` times. `reports`
    /// must come from all nodes, since leaders change. `tableName` returns nil for a dropped table, which is skipped.
    ///
    /// The finding is only a notice, because any user can cause it, and must not be able to fail the operator's health
    /// checks.
    public static func findings(_ reports: [AbortedCommand], tableName: (TableID) -> String?)
        -> [Finding]
    {
        Dictionary(grouping: reports, by: \.table).sorted { $0.key < $1.key }.compactMap {
            table, reports in
            let series = Dictionary(grouping: reports, by: \.name).map { name, parts in
                AbortedCommand(
                    table: table, name: name, count: parts.reduce(0) { $0 + $1.count },
                    age: parts.map(\.age).max()!)
            }
            let repeated = series.filter { $0.count >= abortsMin }
                .sorted { ($1.count, $0.name) < ($0.count, $1.name) }
            guard let age = repeated.map(\.age).max(), let name = tableName(table) else {
                return nil
            }
            let list = repeated.map { "\($0.name) (\($0.count) times)" }.abbreviated(to: namesMax)
            var finding = Finding(
                .commandsAborted, .notice, about: [.table(name)],
                text: "calls on table \(name) keep exceeding a limit, and have no effect: \(list)",
                advice:
                    "the client's error names the limit; if the work is intended, such as a backlog, raise"
                    + " program.time or program.memory with kvctl config set; otherwise correct the application",
                isKnownError: true)
            finding.age = age
            return finding
        }
    }
}
