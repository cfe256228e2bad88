// The finalized format version: up to which forms this node may write.

import EventLoop
import KVBase
import NodeCore
import RPC
import SystemdSupport
import Threads
import WireProtocol

extension NodeServer {
    /// In force in the cluster, as far as this node knows: it writes no form of a higher level. Never falls.
    var level: FormatVersion { cluster.levels.onDisk.inForce }

    /// A peer may finalize the version before this node hears of it, but not before this node's disks are marked.
    var allowsHandovers: Bool { max(level, cluster.levels.onDisk.mark ?? level) >= .handovers }

    /// The active controller announces the format version, and whether a newer one is pending.
    func hear(_ news: ControllerStanding.Levels) {
        cluster.levels.hear(news.inForce, closing: news.closing, term: news.term)
        markDisks()
    }

    /// Writes to every disk that has not failed what was heard, for it counts from then on. What fails is
    /// tried again a second later.
    func markDisks() {
        let healthy = disks.filter { $0.failure == nil }
        guard let marks, cluster.node != .none, let first = healthy.first,
            let wanted = cluster.levels.write()
        else { return }
        let identity = cluster.identity
        let directories = healthy.map { (disk: $0.index, path: $0.path) }
        first.worker.submit {
            _ = marks.post(
                Result { () throws(DatabaseError) -> DiskFormatVersions in
                    try identity.write(to: directories, wanted)
                    return wanted
                })
        }
    }

    func didMark(_ result: Result<DiskFormatVersions, DatabaseError>) {
        let before = level
        switch result {
        case .failure(let error):
            cluster.levels.written(nil)
            log.warning(
                "cannot record the format version on disk", [LogField("reason", error.message)])
        case .success(let written):
            cluster.levels.written(written)
            if level > before {
                log.notice("cluster format version raised", [LogField("level", level.rawValue)])
                // An old router would go on serving from its last map, and enforce no quotas.
                for session in sessions.all { session.connection.closeIfOlder(than: level) }
                openCapture()
            }
            markDisks()
            controllers.reportSoon()
        }
    }
}
