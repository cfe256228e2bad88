// Keeps an owner of a quorum table from answering after its disk has lost acknowledged writes.

import EventLoop
import Glibc
import KVBase
import NodeCore
import ReplicatedLog
import ReplicationCore
import SystemdSupport

/// Detects a quorum replica whose disk was rolled back, and stops it so that repair replaces it. No leader would resend
/// the writes that it has lost, and it may hold records whose tombstones are purged elsewhere. A marker file keeps it
/// stopped across restarts.
struct RollbackGuard {
    private var check = RollbackCheck()

    /// Whether the replica awaits the controller's rollback check. It then starts serving only after its election
    /// timeout.
    func awaitsController(_ replica: ReplicaID) -> Bool { check.isPending(replica) }

    mutating func didRecover(_ replica: GroupReplica) {
        guard access(Self.markerPath(replica), F_OK) != 0 else { return Self.stop(replica) }
        check.didRecover(replica.id, logEnd: replica.core.lastPosition.index)
    }

    mutating func verify(_ replica: GroupReplica, with reminders: Reminders) {
        guard check.isRolledBack(replica.id, remembered: reminders.index(of: replica.id)) else {
            return
        }
        Self.stop(replica)
        Self.writeMarker(replica)
    }

    /// Durably writes the file that keeps a rolled-back replica stopped, and retries every 10 seconds on failure. It
    /// blocks the event loop, because the controller forgets the evidence of the rollback with the next heartbeat.
    private static func writeMarker(_ replica: GroupReplica) {
        do throws(DatabaseError) {
            try DurableFile.replace(markerPath(replica), with: [])
        } catch {
            replica.context.log.error(
                "cannot record that the disk was rolled back to an older state: do not restart"
                    + " this node until the replica is replaced",
                [LogField("group", replica.group), LogField("reason", error.message)])
            replica.context.loop.schedule(after: .seconds(10)) {
                if replica.services.replicas[replica.group] === replica { writeMarker(replica) }
            }
        }
    }

    static func didRemove(_ replica: GroupReplica) { unlink(markerPath(replica)) }

    private static func stop(_ replica: GroupReplica) {
        replica.stop(
            because:
                "its disk was rolled back and lacks acknowledged writes. Only if no other"
                + " replica has them: remove \(markerPath(replica)) and restart the node to serve"
                + " the older data"
        )
    }

    private static func markerPath(_ replica: GroupReplica) -> String {
        "\(replica.disk.path)/rolled-back-\(replica.id)"
    }
}
