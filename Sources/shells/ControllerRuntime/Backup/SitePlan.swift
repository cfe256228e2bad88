// What a restore of all tables of a lost cluster would create, and what it would lack.

import BackupCore
import ControllerCore
import DataBackup
import EventLoop
import KVBase
import ObjectStore
import QuorumCore
import ShardCore

struct SitePlan: Sendable {
    struct Options: Sendable {
        /// Nil: the only other cluster at the source.
        var cluster: UInt64?
        var ownCluster: UInt64
        /// Nil: the latest recovery point of each key range.
        var moment: Sequencer?
        var metadata: MetadataTables?
        var groups: Int
        var replicasMax: UInt8?
    }

    let source: RestoreSource
    let newest: Sequencer
    /// An intact object, with which nodes test their access.
    let sample: String?
    /// The caller's metadata changed the tables' names, which permissions depend on.
    let usesCallersNames: Bool
    private(set) var requests: [RestoreRequest]
    private(set) var problems: [(table: String, problem: String)]
    private(set) var notes: [String] = []

    /// Blocks while it reads every object that the restore needs.
    init(
        _ backup: DataBackupDestination, _ source: RestoreSource, _ options: Options,
        _ progress: JobProgress
    ) throws(DatabaseError) {
        var source = source
        source.cluster = try Self.lostCluster(in: backup, options)
        let archive = backup.archive(of: source.cluster)
        var isChanged = false
        let assessment = try archive.assess(
            at: options.moment,
            select: { known in
                let before = known.tables
                if let metadata = options.metadata { known.adopt(metadata, at: options.moment) }
                isChanged = known.tables != before
                return .cluster(hasMetadata: options.metadata != nil)
            }, progress.goOn)
        let known = assessment.archive
        self.source = source
        newest = known.newest
        sample = assessment.inputs.last(where: known.isUsable)
        usesCallersNames = isChanged
        (requests, problems) = RestoreInquiry.all(
            from: source, assessment, at: options.moment, groups: options.groups, objects: archive)
        let names = try NameCheck(
            assessment, keyspace: keyspace(in: known), in: archive,
            now: EventLoop.wallClockNanoseconds() / 1_000_000
        ) { () throws(DatabaseError) in
            try progress.goOn(done: progress.value.done, total: progress.value.total)
        }
        reconcile(names)
        problems += names.vanishedTables(options.metadata).map { ($0.name, $0.problem) }
        if let limit = options.replicasMax { limitReplicas(to: limit) }
    }

    private static func lostCluster(
        in backup: DataBackupDestination, _ options: Options
    ) throws(DatabaseError) -> UInt64 {
        guard options.cluster != options.ownCluster else {
            throw DatabaseError(
                .refused,
                "this cluster wrote the backup: restore it into a new cluster, or use kvctl restore-table"
            )
        }
        let others = try backup.clusters().filter { $0 != options.ownCluster }
        if let wanted = options.cluster, others.contains(wanted) { return wanted }
        if options.cluster == nil, others.count == 1 { return others[0] }
        let found = others.map { hex($0) }.joined(separator: ", ")
        throw DatabaseError(
            .refused,
            others.isEmpty
                ? "the active controller finds no data backup of another cluster in \(backup.store.description): "
                    + "check --from and --data-from; a directory must be shared by all daemons"
                : "\(backup.store.description) holds backups of the clusters \(found): choose one with --cluster"
        )
    }

    private mutating func limitReplicas(to limit: UInt8) {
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

    private func keyspace(in known: Archive) -> RestorePlan? {
        guard let keys = requests.first(where: { $0.name == Table.ofNames }) else { return nil }
        return try? Coverage(known, skipsGaps: keys.skipsGaps)
            .plan(keys.records.table, at: keys.moments.isEmpty ? keys.records.moment : nil)
    }

    private mutating func reconcile(_ names: NameCheck) {
        for var request in exchange(&requests, with: []) {
            let isEmpty = request.uncompressedBytes ?? request.bytes == 0
            switch names.verdict(on: request.source, isEmpty: isEmpty) {
            case .consistent: break
            case .unfinished: continue
            case .claimed(let name):
                (request.name, request.source.name) = (name, name)
                notes.append("table \(name) gets default options, because the backup lacks its own")
            case .nameless(let problem):
                problems.append((request.name, problem))
                request.name = "recovered-\(request.source.id)"
            }
            requests.append(request)
        }
    }
}
