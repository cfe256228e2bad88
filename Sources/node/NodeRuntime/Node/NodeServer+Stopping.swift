// How a node ends: its leaderships go to others first, and all that it logged is answered, so that a
// planned restart costs clients no more than a moment.

import Daemon
import EventLoop
import KVBase
import NodeCore
import RPC
import ReplicationCore
import ShardCore
import Trust
import WireProtocol

extension NodeServer {
    /// How long a stopping node tries to transfer its leaderships before it refuses requests.
    private static let handOverTime = Nanoseconds.seconds(2)
    /// How long a stopping node waits for logged requests to complete. Routers do not wait longer than this.
    private static let responseTime = Nanoseconds.seconds(6)
    /// How long routers get to read the last frames.
    private static let lingerTime = Nanoseconds.milliseconds(500)

    /// Hands leaderships over, answers what is logged, says goodbye, and ends the loop.
    func stop() {
        guard !context.isStopping else { return }
        context.isStopping = true
        server?.close()
        let began = now
        // Leaderships that come back from nodes that stop too are not handed on again.
        var leading = replicas.elements.filter(\.isLeader)
        handOver(leading)
        var timer: LoopTimer?
        timer = loop.schedule(after: .milliseconds(20), repeating: .milliseconds(20)) {
            [unowned self] in
            leading.removeAll { !$0.isLeader }
            // One that has just started may take a moment to follow closely.
            let handable = leading.filter { $0.hasSuccessor(at: now) }
            handOver(handable)
            reporter.publishStatus()
            context.refusesRequests = handable.isEmpty || now - began >= Self.handOverTime
            let isAnswered = !replicas.elements.contains(where: \.writes.requests.hasLogged)
            guard context.refusesRequests && isAnswered || now - began >= Self.responseTime else {
                return
            }
            timer?.cancel()
            closeSessions()
        }
    }

    /// Skips groups that have no up-to-date follower, or a leadership transfer under way.
    private func handOver(_ leading: [GroupReplica]) {
        for replica in leading {
            guard let target = replica.bestSuccessor(at: now) else { continue }
            replica.step(.transferLeadership(to: target))
        }
    }

    /// Answers the remaining requests, tells routers that nothing more happens here, and ends the loop.
    private func closeSessions() {
        reporter.reportTelemetry(isLast: true)
        // First: they need not hear of replicas that end.
        controllers.close()
        let reason = DatabaseError.nodeStops
        for replica in replicas.elements { replica.end(reason) }
        for session in sessions.all {
            session.flush()
            if session.connection.peer?.role == .router {
                session.connection.send(.finished) { _ in }
            }
            session.connection.close(reason, linger: Self.lingerTime)
        }
        let deadline = now + Self.lingerTime
        loop.schedule(after: .zero, repeating: .milliseconds(5)) { [unowned self] in
            guard sessions.count == 0 || now >= deadline else { return }
            context.peers.close()
            loop.stop()
        }
    }

    /// After the loop ended: flushes and closes the disks.
    func close() {
        // Views of an engine must be gone before it closes.
        for replica in replicas.elements { replica.pushedSnapshots?.cancelSenders() }
        for replica in replicas.elements { replica.snapshots.end() }
        backup.close()
        services.archiveReads.close()
        maintenance.digests.close()
        context.jobs.close()
        vitals.close()
        telemetry.close()
        keyring.close()
        for disk in disks { disk.close() }
    }
}
