// Proposes `resync` on a leader whose records may differ from its followers', so that they copy its records.

import KVBase
import NodeCore
import SystemdSupport

final class ResyncProposer {
    /// The interval at which `resync` is proposed again, since a proposal may be lost. A duplicate only repeats work.
    private static let retryInterval = Nanoseconds.seconds(5)

    private unowned let replica: any HostedReplica
    private let context: NodeContext
    private var notBefore = Instant.origin

    init(_ replica: any HostedReplica, _ context: NodeContext) {
        (self.replica, self.context) = (replica, context)
    }

    private var isDue: Bool { replica.store.isSuspect && replica.mayCopy }

    func tick() {
        guard isDue, context.now >= notBefore else { return }
        notBefore = .distantFuture
        // A cancelled ingestion may still be writing. It must end before another replica copies these records.
        replica.disk.checkpoint(replica.store.engine) { [weak self] in
            guard let self else { return }
            notBefore = context.now + Self.retryInterval
            if isDue { propose() }
        }
    }

    private func propose() {
        let (log, group) = (context.log, LogField("group", replica.group))
        do throws(DatabaseError) {
            let command = LogCommand.resync(reference: replica.id)
            try replica.enqueue(
                unawaited: command.encoded(for: replica.group))
            log.notice(
                "replicas may differ after an unsafe quorum recovery: resynchronizing followers from the leader",
                [group])
        } catch {
            log.info(
                "cannot start resynchronizing followers from the leader yet",
                [group, LogField("reason", error.message)])
        }
    }
}
