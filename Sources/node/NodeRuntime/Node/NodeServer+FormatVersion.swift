// The finalized format version: up to which forms this node may write.

import EventLoop
import KVBase
import NodeCore
import RPC
import SystemdSupport
import Threads
import WireProtocol

extension NodeServer {
    /// Writes the announced format versions to every working disk, since they count only from then on. A failure is retried a
    /// second later.
    func markDisks() {
        let healthy = disks.filter { $0.failure == nil }
        guard let marks, context.cluster.node != .none, let first = healthy.first,
            let wanted = context.cluster.formatVersions.write()
        else { return }
        let identity = context.cluster.identity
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
        let before = formatVersion
        switch result {
        case .failure(let error):
            context.cluster.formatVersions.written(nil)
            log.warning(
                "cannot record the format version on disk", [LogField("reason", error.message)])
        case .success(let written):
            context.cluster.formatVersions.written(written)
            if formatVersion > before {
                log.notice(
                    "cluster format version raised", [LogField("level", formatVersion.rawValue)])
                // An old router would go on serving from its last map, and enforce no quotas.
                for session in sessions.all { session.connection.closeIfOlder(than: formatVersion) }
                backup.open()
            }
            markDisks()
            context.reportSoon()
        }
    }
}
