// What a restore of all tables of a lost cluster would create, and what it would lack.

import BackupCore
import ControllerCore
import KVBase
import QuorumCore
import ShardCore

public struct SitePlan: Sendable {
    public let source: RestoreSource
    public let newest: Sequencer
    /// The name of an intact backup object, which nodes read to test their access to the backup.
    public let sample: String?
    /// Whether metadata that the caller supplied changed any table names, so that they do not all come from the data
    /// backup. That matters because permissions depend on table names.
    public let usesCallersNames: Bool
    public private(set) var requests: [RestoreRequest]
    public private(set) var problems: [(table: String, problem: String)]
    public private(set) var notes: [String] = []
    /// The collections that a restore across gaps could not bring up to date.
    public private(set) var incompleteCollections: [(table: String, IncompleteCollection)] = []

    /// Plans the restore to `recoveryPoint`, or for nil to the latest one of each key range.
    public init(
        _ source: RestoreSource, _ assessment: RestoreAssessment, at recoveryPoint: Sequencer?,
        groups: Int,
        usesCallersNames: Bool, estimateSize: RestoreInquiry.SizeEstimator? = nil
    ) {
        self.source = source
        self.usesCallersNames = usesCallersNames
        newest = assessment.archive.newest
        sample = assessment.inputs.last(where: assessment.archive.isUsable)
        (requests, problems) = RestoreInquiry.all(
            from: source, assessment, at: recoveryPoint, groups: groups, estimateSize: estimateSize)
    }

    /// Returns the ID of the cluster whose backup to restore: `wanted`, or for nil the only cluster other than `own`.
    /// `clusters` lists the clusters with a backup at `location`. Throws if `wanted` is `own` or has no backup there,
    /// or if the choice is ambiguous.
    public static func lostCluster(
        wanted: UInt64?, own: UInt64, location: String,
        clusters: () throws(DatabaseError) -> [UInt64]
    ) throws(DatabaseError) -> UInt64 {
        guard wanted != own else {
            throw DatabaseError(
                .refused,
                "this cluster wrote the backup: restore it into a new cluster, or use kvctl table restore"
            )
        }
        let others = try clusters().filter { $0 != own }
        if let wanted, others.contains(wanted) { return wanted }
        if wanted == nil, others.count == 1 { return others[0] }
        let found = others.map { hex($0) }.joined(separator: ", ")
        throw DatabaseError(
            .refused,
            others.isEmpty
                ? "the active controller finds no data backup of another cluster in \(location): "
                    + "check --from and --data-from; a directory must be shared by all daemons"
                : "\(location) holds backups of the clusters \(found): choose one with --cluster"
        )
    }

    public mutating func limitReplicas(to limit: UInt8) {
        for index in requests.indices where requests[index].source.replicas > limit {
            let (table, bytes) = (requests[index].source, requests[index].tableBytes)
            requests[index].source.replicas = limit
            guard let quorum = table.quorum else { continue }
            requests[index].source.quorum = quorum.among(Int(limit))
            // The estimate counts every replica's backup.
            requests[index].uncompressedBytes = bytes * UInt64(limit)
        }
    }

    // MARK: Names

    public func keyspace(in known: Archive) -> RestorePlan? {
        guard let keys = requests.first(where: { $0.name == Table.keyspace }) else { return nil }
        return try? Coverage(known, skipsGaps: keys.skipsGaps)
            .plan(
                restoring: keys.source,
                at: keys.recoveryPoints.isEmpty ? keys.records.recoveryPoint : nil)
    }

    /// Removes a table from the plan, because its creation had not finished.
    public mutating func omit(_ table: TableID) { requests.removeAll { $0.source.id == table } }

    /// Sets the name under which `table` is restored, when that name was found only in the backup of `_keys`. Adds a
    /// note that the table gets default options.
    public mutating func name(_ table: TableID, _ name: String) {
        guard let index = requests.firstIndex(where: { $0.source.id == table }) else { return }
        (requests[index].name, requests[index].source.name) = (name, name)
        notes.append("table \(name) gets default options, because the backup lacks its own")
    }

    /// Changes the plan to restore `table` as `recovered-ID`, because its name is unknown or taken, and records
    /// `problem`.
    public mutating func useFallbackName(for table: TableID, because problem: String) {
        guard let index = requests.firstIndex(where: { $0.source.id == table }) else { return }
        report(problem, about: requests[index].name)
        requests[index].name = "recovered-\(table)"
    }

    public mutating func report(_ collections: [IncompleteCollection], in table: String) {
        guard !collections.isEmpty else { return }
        incompleteCollections += collections.map { (table, $0) }
        let missing = collections.count { $0.state == .missing }
        report(
            "table \(table) has collections that a gap divides: \(collections.count - missing) "
                + "return as they were before it, and \(missing) cannot be restored", about: table)
    }

    public mutating func report(_ problem: String, about table: String) {
        problems.append((table, problem))
    }
}
