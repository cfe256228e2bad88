import KVBase
import RPC
import RouterCore
import ShardCore
import Synchronization

/// A copy of the router's state, for other threads.
struct RouterSnapshot: Sendable {
    /// The reasons why the router is not ready; empty if it is.
    var problems: [String] = ["starting"]
    var statistics = RouterStatistics()
    var core = RouterCounters()
    var quorum = QuorumCounters()
    var revision = Revision.none
    var clients = 0
    var nodesOpen = 0
    var nodes = 0
    var controllerIsConnected = false
    var pendingOperations = 0
    var pendingBytes = 0
    /// Groups without a known leader, or without a connection to it.
    var groupsUnroutable = 0
    /// The connections to nodes, in order of node ID.
    var links: [NodeConnection] = []
    /// The last slow commands.
    var slow: [SlowLog.Entry] = []

    struct NodeConnection: Sendable {
        var node: NodeID
        var name: String
        var isOpen: Bool
        var unsentBytes: Int
    }

    /// The prefix of the problem that a router reports while it lacks a certificate.
    static let waitsForAdmission = "waiting to join the cluster: "

    /// One line for `systemctl status`.
    var sentence: String {
        guard revision != .none else {
            return problems.first { $0.hasPrefix(Self.waitsForAdmission) }
                ?? "waiting for the cluster map: no controller has answered yet"
        }
        var text = "serving \(clients) client\(clients == 1 ? "" : "s")"
        text += ", \(nodesOpen) of \(nodes) nodes connected, map \(revision.mapText)"
        if let problem = problems.first { text += "; \(problem)" }
        return text
    }
}

/// The router state that the event loop last published, for the threads that serve metrics and health checks.
final class RouterStatus: Sendable {
    let clock = ClusterClock()
    let unprovenClients = Mutex(UnauthenticatedClients())
    let quotas = Mutex<[QuotaLimiter.Statistics]>([])
    private let snapshot = Mutex(RouterSnapshot())
    private let report = Mutex(UsageReport())

    func publish(_ snapshot: RouterSnapshot) { self.snapshot.withLock { $0 = snapshot } }
    var current: RouterSnapshot { snapshot.withLock { $0 } }

    func publish(_ usage: UsageReport) { report.withLock { $0 = usage } }
    var usage: UsageReport { report.withLock { $0 } }
}
