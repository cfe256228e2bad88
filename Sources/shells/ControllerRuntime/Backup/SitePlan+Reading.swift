// Reads from a backup what a `SitePlan` is made from.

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
        /// Nil: the only other cluster at the source.
        var cluster: UInt64?
        var ownCluster: UInt64
        /// Nil: the latest recovery point of each key range.
        var moment: Sequencer?
        var metadata: MetadataTables?
        var groups: Int
        var replicasMax: UInt8?
    }

    /// Blocks while it reads every object that the restore needs.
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
            at: options.moment,
            select: { known in
                let before = known.tables
                if let metadata = options.metadata { known.adopt(metadata, at: options.moment) }
                isChanged = known.tables != before
                return .cluster(hasMetadata: options.metadata != nil)
            }, progress.goOn)
        self.init(
            source, assessment, at: options.moment, groups: options.groups,
            usesCallersNames: isChanged
        ) { RestoreSize(of: $0).bytes(in: archive) }
        let names = try NameCheck(
            assessment, keyspace: keyspace(in: assessment.archive), in: archive,
            now: EventLoop.wallClockNanoseconds() / 1_000_000
        ) { () throws(DatabaseError) in
            try progress.goOn(done: progress.value.done, total: progress.value.total)
        }
        apply(names)
        for table in names.vanishedTables(options.metadata) {
            report(table.problem, about: table.name)
        }
        if let limit = options.replicasMax { limitReplicas(to: limit) }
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
