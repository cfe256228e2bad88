// What a restore of all tables of a lost cluster would create, and what it would lack.

import BackupCore
import ControllerCore
import DataBackup
import EventLoop
import KVBase
import ObjectStore
import QuorumCore
import ShardCore
import ValueCore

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
        let keyspace = try keyspace(in: archive, known, progress)
        reconcile(keyspace, named: Set(known.tables.map(\.table.id)))
        reportVanishedTables(keyspace, assessment, options.metadata)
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

    /// What the restored `_keys` says about table names.
    private struct Keyspace {
        var claims: [TableID: String] = [:]
        /// Table names that hold a string or an inline hash.
        var values: Set<String> = []
    }

    private func keyspace(
        in archive: DataArchive, _ known: Archive, _ progress: JobProgress
    ) throws(DatabaseError) -> Keyspace {
        var found = Keyspace()
        guard let keys = requests.first(where: { $0.name == Table.ofNames }),
            let plan = try? Coverage(known, skipsGaps: keys.skipsGaps)
                .plan(keys.records.table, at: keys.moments.isEmpty ? keys.records.moment : nil)
        else { return found }
        let names = Set(requests.map(\.name))
        let now = Timestamp(milliseconds: EventLoop.wallClockNanoseconds() / 1_000_000)
        var reader = StateReader(archive, plan)
        var hasMore = true
        while exchange(&hasMore, with: false) {
            try progress.goOn(done: progress.value.done, total: progress.value.total)
            try reader.read(4 << 20) { change in
                hasMore = true
                guard let body = change.record, let flags = body.first,
                    let value = try? StoredValue(
                        flags: flags, UnsafeRawBufferPointer(rebasing: body.dropFirst()))
                else { return }
                let name = String(decoding: change.key, as: UTF8.self)
                if let table = try? value.table() {
                    found.claims[table] = name
                } else if names.contains(name), !value.isOver(at: now) {
                    found.values.insert(name)
                }
            }
        }
        return found
    }

    /// A claim can be the only trace of a table that is newer than the catalog and the metadata.
    private mutating func reportVanishedTables(
        _ keyspace: Keyspace, _ assessment: RestoreAssessment, _ metadata: MetadataTables?
    ) {
        let archive = assessment.archive
        let lastNamed = archive.tables.map(\.table.id).max() ?? .none
        let drops = archive.sets.flatMap(\.runs).flatMap(\.events).filter { $0.kind == .dropped }
        let explained = Set(assessment.tables.map(\.table.id) + drops.map(\.table))
        for (id, name) in keyspace.claims.sorted(by: { $0.key < $1.key })
        where id > lastNamed && id >= metadata?.nextID ?? .none && !explained.contains(id) {
            problems.append((name, "the backup has the name of table \(name), but not its records"))
        }
    }

    /// `_keys` and the table names can have different recovery points. A table whose name holds a
    /// value could never claim it.
    private mutating func reconcile(_ keyspace: Keyspace, named: Set<TableID>) {
        let taken = Set(requests.map(\.name))
        for var request in exchange(&requests, with: []) {
            let (id, name) = (request.source.id, request.name)
            let isEmpty = request.uncompressedBytes ?? request.bytes == 0
            if keyspace.values.contains(name) {
                // Its creation, or the conversion of the hash, had not finished.
                guard !isEmpty else { continue }
                request.name = "recovered-\(id)"
                let text = "the backup has both a Redis key and a table named \(name)"
                problems.append((name, "\(text); the table can be restored as \(request.name)"))
            } else if !named.contains(id) {
                if let claimed = keyspace.claims[id], !taken.contains(claimed) {
                    (request.name, request.source.name) = (claimed, claimed)
                    notes.append(
                        "table \(claimed) gets default options, because the backup lacks its own")
                } else if !isEmpty {
                    let text = "the backup lacks the name and options of table \(id)"
                    problems.append((name, "\(text); it can be restored as \(name)"))
                }
            }
            requests.append(request)
        }
    }
}
