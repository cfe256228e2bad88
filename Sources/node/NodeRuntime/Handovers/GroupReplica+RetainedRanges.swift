// Deletes a replica's retained ranges once its disk no longer needs them.

import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import SystemdSupport

extension GroupReplica {
    /// A follower is up to date if it has applied all that its leader had committed this long ago.
    private static let stateAgeMax = Nanoseconds.seconds(30)

    /// Reviews the retained ranges every second until none is left. Call it whenever the store may have gained one.
    func watchRetainedRanges() {
        let isWatching = handovers.retention != nil
        handovers.retention = RetentionClock()
        if !isWatching { scheduleRetentionReview() }
    }

    private func scheduleRetentionReview() {
        context.loop.schedule(after: .seconds(1)) { [weak self] in
            guard let self, !isFailed else { return }
            if !isInstallingSnapshot { reviewRetainedRanges() }
            if store.retained.isEmpty {
                handovers.retention = nil
            } else {
                scheduleRetentionReview()
            }
        }
    }

    private func reviewRetainedRanges() {
        let replicas = services.replicas.on(disk).filter {
            $0.isRaftGroup && $0.store.engine === store.engine
        }
        var kept = store.retained
        var unneeded: [OwnedShard] = []
        for other in replicas where !other.isFailed && !other.isInstallingSnapshot {
            unneeded += kept.remove(replacedIn: other.store.state)
        }
        let isUpToDate = replicas.allSatisfy { $0.isUpToDate }
        let isOverdue = handovers.retention?.observe(isUpToDate: isUpToDate, at: context.now)
        // Like a replica's own outdated records, the ranges must not keep out the snapshot that replaces them.
        if isOverdue == true || replicas.contains(where: { $0.snapshots.shortage != nil }) {
            unneeded += kept.parts
        }
        guard !unneeded.isEmpty else { return }
        do throws(DatabaseError) {
            try store.discardRetained(unneeded)
            services.maintenance.garbage.add(self)
            context.log.notice(
                "deleting the retained records of ranges that have left the group",
                [LogField("group", group), LogField("ranges", unneeded.count)])
        } catch {
            disk.report(error)
        }
    }

    private var isUpToDate: Bool {
        guard !isFailed, !snapshots.isReceiving, !handovers.isWaiting else { return false }
        if isLeader { return core.canPropose }
        return core.leaseState.stateAge(at: context.now).map { $0 <= Self.stateAgeMax } ?? false
    }
}
