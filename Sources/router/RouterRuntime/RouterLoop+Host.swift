// The real clocks, connections and process behind the connection core.

import BuildInfo
import Cryptography
import EventLoop
import Glibc
import KVBase
import Metrics
import PubSubCore
import QuorumCore
import RPC
import RouterCore
import ShardCore
import Synchronization
import WireProtocol

extension RouterLoop: RouterHost {
    // MARK: Time

    var now: Instant { loop.now }
    var wallClock: UInt64 { EventLoop.wallClockNanoseconds() }
    var clusterNanoseconds: UInt64 { status.clock.time }

    func schedule(after delay: Nanoseconds, _ body: @escaping () -> Void) {
        loop.schedule(after: delay, body)
    }

    // MARK: Nodes and controllers

    func send(_ requests: UnsafeRawBufferPointer, to node: NodeID) { nodes[node]?.send(requests) }
    func send(_ inquiry: WriteInquiry, to node: NodeID) { nodes[node]?.send(inquiry) }
    func send(_ waits: [WaitCancellation], to node: NodeID) { nodes[node]?.send(waits) }
    func send(_ requests: [QuorumRequest], to node: NodeID) { nodes[node]?.send(requests) }
    func send(_ input: HubInput, toHub node: NodeID) { nodes[node]?.send(input) }

    func send(_ kind: FrameKind, to node: NodeID, _ body: (inout ByteWriter) -> Void) {
        nodes[node]?.client?.connection?.send(kind, body)
    }

    func request(
        _ request: TableRequest, for origin: RequestOrigin?,
        unless objection: (() -> DatabaseError?)?,
        _ completion: @escaping (DatabaseError?) -> Void
    ) {
        controllers.request(request, for: origin, unless: objection, completion)
    }

    func requestSequencerID(_ completion: @escaping (NodeID?) -> Void) {
        controllers.request(.number) { [unowned self] _ in completion(controllers.number) }
    }

    var controllersSilentSince: Instant? { controllers.silentSince }
    func refreshMap() { controllers.refresh(now: router.now) }
    func reportUnreachable(_ node: NodeID) { controllers.reportUnreachable(node) }
    func report(_ links: [TransactionLink]) { controllers.report(LinkReport(links)) }

    // MARK: Clients

    func checkPassword(
        _ password: Bytes, _ secret: PasswordCheck.Secret, user: String, host: String,
        _ waiter: PasswordCheck.Waiter
    ) -> PasswordCheck.Verdict {
        passwords.check(
            password, secret, from: PasswordChecks.Source(user: user, host: host), waiter)
    }

    func sha1(_ bytes: UnsafeRawBufferPointer) -> Bytes { SHA1.digest(bytes) }

    func checkReadiness() -> String? {
        checkedAt = router.now
        return isStopping ? "the router stops" : readiness.reasonToAvoid
    }

    // MARK: Observability

    func log(_ event: RouterEvent) { event.write(to: log) }
    func record(_ batch: [UsageKey: Usage]) { usage.add(batch) }

    func recordUnauthenticatedClient(host: String, user: String) {
        let time = wallClock / 1_000_000
        status.unprovenClients.withLock { $0.record(host, user, at: time) }
    }

    private static let runID = (0..<5).map { _ in
        hex(UInt64(UInt32.random(in: 0 ... .max)), count: 8)
    }
    .joined()

    var processIdentity: ProcessIdentity {
        ProcessIdentity(version: BuildInfo.version, processID: getpid(), runID: Self.runID)
    }

    var processUsage: ProcessUsage {
        func duration(_ time: timeval) -> Nanoseconds {
            .microseconds(UInt64(time.tv_sec) * 1_000_000 + UInt64(time.tv_usec))
        }
        var resources = rusage()
        getrusage(RUSAGE_SELF.rawValue, &resources)
        var usage = ProcessUsage()
        usage.residentBytes = Int(ProcessMetrics.residentBytes() ?? 0)
        usage.peakBytes = resources.ru_maxrss * 1_024
        usage.systemTime = duration(resources.ru_stime)
        usage.userTime = duration(resources.ru_utime)
        return usage
    }
}
