// What the node does because time passes.

import EventLoop
import KVBase
import NodeCore
import ShardCore

extension NodeServer {
    func startTicks() {
        tickTimer = loop.schedule(after: .zero, repeating: TickSchedule.pauseMax) {
            [unowned self] in tick()
        }
    }

    /// Sees to it that a tick comes about then.
    func expectWork(at time: Instant) {
        if let next = ticks.hurry(for: time) { tickTimer?.restart(after: next - now) }
    }

    private func tick() {
        ticks.begin(at: now)
        status.countTick()
        probeDisks()
        let now = now
        for replica in replicas.elements where replica.restsUntil <= now { replica.tick(now) }
        for disk in disks
        where disk.wantsCheckpoint(loggedBytesMax: context.settings.checkpointBytes) {
            checkpoint(disk)
        }
        for disk in disks { disk.paceWrites() }
        quorum.tick(lifecycle.rollbackGuard)
        maintenance.garbage.step(isBackupRecovering: backup.capture?.uploader.isRecovering == true)
        tickTimer?.restart(after: ticks.end(work: nextWork) - self.now)
    }

    /// Maintenance takes a step with each tick. That it has begun is found out by the next one, whenever that is.
    private var nextWork: Instant {
        guard !replicas.hasOwners, maintenance.garbage.isEmpty else { return .origin }
        return replicas.elements.reduce(.distantFuture) { min($0, $1.restsUntil) }
    }
}
