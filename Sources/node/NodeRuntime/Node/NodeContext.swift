import BuildInfo
import EventLoop
import KVBase
import NodeCore
import RPC
import ReplicationCore
import SystemdSupport
import WireProtocol

/// The replicas that a heartbeat to the controller must report.
enum HeartbeatScope { case all, awake }

/// Gives the parts of a node their event loop, clocks, log, settings, cluster map and peer connections. It refers to
/// no part, disk or replica, so a test can create one without a node. Confined to the loop's thread.
final class NodeContext {
    let loop: EventLoop
    let log: ComponentLog
    let metrics: NodeMetrics
    let limits: NodeLimits
    let clock: ClusterClock
    let transport: RPCTransport
    let peers: PeerLinks
    /// Runs jobs on worker threads, and their continuations on the loop.
    let jobs: Completions
    var settings: NodeSettings
    var cluster: ClusterView
    var random: SeededRandom
    @exclusivity(unchecked) var times: RequestTimes
    @exclusivity(unchecked) var shares = TurnShares()
    let memory: NodeMemory
    var heldReplies: HeldReplies
    var isStopping = false
    /// The node is about to stop, so its leaders accept no more requests.
    @exclusivity(unchecked) var refusesRequests = false
    private var dueHeartbeat: HeartbeatScope?

    init(
        settings: NodeSettings, limits: NodeLimits, cluster: ClusterView, random: SeededRandom,
        transport: RPCTransport, loop: EventLoop, log: ComponentLog, metrics: NodeMetrics,
        clock: ClusterClock, memory: NodeMemory
    ) {
        (self.settings, self.limits, self.cluster, self.random) = (
            settings, limits, cluster, random
        )
        (self.transport, self.loop, self.log, self.metrics) = (transport, loop, log, metrics)
        (self.clock, self.memory, heldReplies) = (clock, memory, HeldReplies(memory))
        transport.clock = clock
        times = RequestTimes(slowAfter: settings.slowRequest)
        var hello: (NodeID) -> Hello = { _ in Hello(role: .node, cluster: 0, name: "") }
        peers = PeerLinks(
            transport: transport, unsentBytesMax: memory.bytesMax / 8, tuning: limits.tuning
        ) { hello($0) }
        jobs = Completions(loop) { _ in }
        hello = { [unowned self] expected in self.hello(expects: expected) }
    }

    /// The monotonic clock, read again at each call.
    var now: Instant { loop.now }

    /// The cluster time, by which records are dated, in nanoseconds since 1970.
    var versionTime: UInt64 { clock.time }

    /// The finalized format version that this node has recorded on its disks. The node writes no newer format, and the
    /// version never decreases.
    var formatVersion: FormatVersion { cluster.formatVersions.onDisk.finalized }

    func hello(expects: NodeID = .none) -> Hello {
        Hello(
            role: .node, cluster: cluster.identity.cluster, node: cluster.node, expects: expects,
            name: settings.name, version: BuildInfo.version,
            formatVersions: .supported(from: formatVersion),
            supportsTelemetry: true)
    }

    /// Requests a heartbeat at the end of this turn, for a change that the controller should not wait for.
    func reportSoon(_ scope: HeartbeatScope = .all) {
        if dueHeartbeat != .all { dueHeartbeat = scope }
    }

    /// Returns the heartbeat that was requested since the last call, if any.
    func takeHeartbeatRequest() -> HeartbeatScope? { dueHeartbeat.take() }
}
