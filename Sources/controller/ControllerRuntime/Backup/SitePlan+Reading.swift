// Builds a `SitePlan`, the plan to restore a lost cluster, by reading its backup.

import BackupCore
import ControllerCore
import DataBackup
import EventLoop
import KVBase
import ObjectStore
import RestoreCore
import ShardCore

extension SitePlan {
    struct Options: Sendable {
        /// The ID of the cluster to restore. Nil selects the only cluster in the source backup other than `ownCluster`.
        var cluster: UInt64?
        var ownCluster: UInt64
        /// The point to restore. Nil selects the latest recovery point of each key range.
        var recoveryPoint: Sequencer?
        var metadata: MetadataTables?
        var groups: Int
        var replicasMax: UInt8?
    }

    /// Builds the plan. It blocks while it reads every object that the restore needs.
    init(
        _ backup: DataBackupDestination, _ source: RestoreSource, _ options: Options,
        _ progress: JobProgress
    ) throws(DatabaseError) {
        var source = source
        source.cluster = try Self.lostCluster(
            wanted: options.cluster, own: options.ownCluster, location: backup.store.description,
            clusters: backup.clusters)
        let archive = backup.archive(of: source.cluster)
        var isChanged = false
        let assessment = try archive.assess(
            at: options.recoveryPoint,
            select: { known in
                let before = known.tables
                if let metadata = options.metadata {
                    known.adopt(metadata, at: options.recoveryPoint)
                }
                isChanged = known.tables != before
                return .cluster(hasMetadata: options.metadata != nil)
            }, progress.advance)
        self.init(
            source, assessment, at: options.recoveryPoint, groups: options.groups,
            usesCallersNames: isChanged
        ) { RestoreSize(of: $0).bytes(in: archive) }
        func poll() throws(DatabaseError) {
            try progress.advance(done: progress.value.done, total: progress.value.total)
        }
        try findIncompleteCollections(in: archive, assessment.archive, poll)
        let names = try NameCheck(
            assessment, keyspace: keyspace(in: assessment.archive), in: archive,
            now: EventLoop.wallClockNanoseconds() / 1_000_000, poll)
        apply(names)
        for table in names.vanishedTables(options.metadata) {
            report(table.problem, about: table.name)
        }
        if let limit = options.replicasMax { limitReplicas(to: limit) }
    }

    /// Adds to the plan's report the collections that will be incomplete if the restore skips the gaps in the backup.
    private mutating func findIncompleteCollections(
        in archive: DataArchive, _ known: Archive, _ poll: () throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        let affected = requests.filter { $0.skipsGaps && $0.source.database != nil }
        guard !affected.isEmpty else { return }
        let coverage = Coverage(known, skipsGaps: true)
        for request in affected {
            let table = request.records.table
            var found: [IncompleteCollection] = []
            let shards = request.source.partitioning.shardRanges(cuts: request.cuts)
            for (index, shard) in shards.enumerated() {
                let point =
                    request.recoveryPoints.isEmpty
                    ? request.records.recoveryPoint : request.recoveryPoints[index]
                guard let shardBreak = coverage.shardBreak(of: table, shard, before: point),
                    !shardBreak.gaps.isEmpty, let plan = try? coverage.plan(table, shard, at: point)
                else { continue }
                found += try GapSkippingReader(
                    archive, plan, shardBreak, from: shard.start, poll: poll
                ).incomplete
            }
            report(found, in: request.name)
        }
    }

    private mutating func apply(_ names: NameCheck) {
        for request in requests {
            let isEmpty = request.uncompressedBytes ?? request.bytes == 0
            switch names.verdict(on: request.source, isEmpty: isEmpty) {
            case .consistent: break
            case .unfinished: omit(request.source.id)
            case .claimed(let claimed): name(request.source.id, claimed)
            case .nameless(let problem): useFallbackName(for: request.source.id, because: problem)
            }
        }
    }
}
