// The findings of a report by code, in a size that does not grow with the cluster.

public struct FindingDigest: Hashable, Sendable {
    public let code: FindingCode
    /// The highest severity among the findings.
    public let severity: FindingSeverity
    /// The number of findings by the name of their severity. Its iteration order is never used.
    public let counts: [String: Int]
    /// The names of the daemons in the most severe findings, as an abbreviated list; `tables` is the same for tables.
    /// Both are sorted, so that a change of ranking does not start a new time series in the metrics.
    public let daemons: String
    public let tables: String
    /// The subjects other than daemons and tables, each with its kind, such as `zone a, group 3`.
    public let others: String

    fileprivate init(
        _ code: FindingCode, _ findings: [Finding], omitting omitted: Set<Subject.Kind>
    ) {
        let worst = findings.lazy.map(\.severity).max() ?? .notice
        self.code = code
        severity = worst
        counts = findings.reduce(into: [:]) { $0[$1.severity.name, default: 0] += 1 }
        // An alert about a full disk must not name the nodes whose disks are only filling.
        let subjects = Set(findings.filter { $0.severity.name == worst.name }.flatMap(\.subjects))
        let byKind = Dictionary(
            grouping: subjects.filter { !omitted.contains($0.kind) }, by: \.kind)
        func names(_ kind: Subject.Kind) -> [String] {
            // Shorter names first, which puts 2 before 10.
            (byKind[kind] ?? []).map(\.name).sorted { ($0.utf8.count, $0) < ($1.utf8.count, $1) }
        }
        let kinds = Subject.Kind.allCases
        daemons = kinds.filter(\.isDaemon).flatMap(names).abbreviated()
        tables = names(.table).abbreviated()
        others = kinds.filter { !$0.isDaemon && $0 != .table }
            .flatMap { kind in names(kind).map { "\(kind.rawValue) \($0)" } }.abbreviated()
    }
}

extension HealthReport {
    /// One digest per finding code. Just after a takeover (`isProvisional`), only the first finding counts, because the
    /// others may be spurious and must not raise alerts.
    public var digests: [FindingDigest] { digests(omitting: []) }

    /// Returns `digests` without the subjects of these kinds.
    public func digests(omitting kinds: Set<Subject.Kind>) -> [FindingDigest] {
        let byCode = Dictionary(grouping: findings.prefix(isProvisional ? 1 : .max), by: \.code)
        return FindingCode.allCases.compactMap { code in
            byCode[code].map { FindingDigest(code, $0, omitting: kinds) }
        }
    }
}
