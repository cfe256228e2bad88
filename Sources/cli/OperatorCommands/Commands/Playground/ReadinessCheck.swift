import AdminAPI
import KVBase
import OperatorClient

/// Checks whether the daemons of a playground are ready to accept writes.
struct ReadinessCheck {
    /// Why the playground is not ready, and the daemon whose log most likely shows the cause.
    struct Obstacle {
        var reason: String
        var daemon: DaemonPlan
        /// Whether the obstacle concerns the whole cluster rather than one daemon.
        var concernsCluster = true
    }

    private let controllers: ControllerClient
    private let controller: DaemonPlan
    private let all: [DaemonPlan]
    private let groups: Int
    /// The IDs of the nodes by name, as the controller reported them during the last check.
    private(set) var nodeIDs: [String: Int] = [:]

    /// The nodes found to have been removed from the cluster, which the check skips. Nil if `skipsRemoved` was false,
    /// in which case removed nodes count as not ready.
    private(set) var removed: Set<String>?

    init(_ playground: Playground, skipsRemoved: Bool = false) {
        removed = skipsRemoved ? [] : nil
        all = playground.daemons
        groups = playground.state.plan.groups
        controller = all.filter { $0.kind == .controller }[0]
        controllers = playground.controllers
    }

    /// Returns what keeps `daemons` or the cluster from serving, or nil if nothing does.
    mutating func obstacle(to daemons: [DaemonPlan]) -> Obstacle? {
        nodeIDs = [:]
        func own(_ daemon: DaemonPlan, _ reason: String) -> Obstacle {
            Obstacle(reason: reason, daemon: daemon, concernsCluster: false)
        }
        for daemon in daemons where daemon.kind == .controller {
            let one = ControllerClient(addresses: [daemon.address], identity: controllers.identity)
            do throws(ClientError) {
                _ = try one.call(API.ListControllers(), deadline: Deadline(seconds: 1))
            } catch {
                return own(daemon, error.message)
            }
        }
        let status: APIReply<StatusView>
        do throws(ClientError) {
            status = try controllers.call(API.Status(), deadline: Deadline(seconds: 1))
        } catch {
            return Obstacle(reason: error.message, daemon: controller)
        }
        var states: [String: String] = [:]
        for node in status.nodes {
            nodeIDs[node.name] = Int(node.id)
            states[node.name] = node.state
        }
        for daemon in daemons where daemon.kind == .node {
            if states[daemon.name] == nil, isSkipped(daemon.name) { continue }
            let state = states[daemon.name] ?? "not registered"
            // A degraded node counts as ready: on a busy machine every disk is slow at first.
            guard ["up", "spare", "ill", "maintenance", "draining"].contains(state) else {
                return own(daemon, "\(daemon.name) is \(state)")
            }
        }
        let known = status.groups
        guard known.count >= groups else {
            return Obstacle(reason: "\(known.count) of \(groups) groups placed", daemon: controller)
        }
        for group in known where group.leader.value == nil && group.served != true {
            let member = group.replicas.first?.node
            let problem = group.leaderless == true ? "is not served" : "has no leader"
            return Obstacle(
                reason: "group \(group.id) \(problem)",
                daemon: all.first { $0.name == member } ?? controller)
        }
        for daemon in daemons where daemon.kind == .router {
            let page = try? AdminPage.get(
                "/readyz", from: daemon.admin, deadline: Deadline(seconds: 1))
            guard page?.status == 200 else {
                let reason = page?.body.split(separator: "\n").first.map(String.init) ?? "no answer"
                return own(daemon, "\(daemon.name) is not ready: \(reason)")
            }
        }
        if isUpgrading() {
            return Obstacle(
                reason: "the cluster format version is not finalized yet", daemon: controller)
        }
        return daemons.first { $0.kind == .prometheus && !Self.isAlive($0) }
            .map { own($0, "\($0.name) is not ready") }
    }

    /// Returns whether the event log records that a node of this name was removed.
    func hasLoggedRemoval(of name: String) -> Bool {
        let log = try? controllers.call(
            API.ListDecisions(node: name), deadline: Deadline(seconds: 1))
        return (log?.decisions ?? []).contains { entry in
            entry.event?.type == "nodeRemoved" || FrozenText.isNodeRemoval(entry.text)
        }
    }

    /// Returns whether to skip the unregistered node `name` because it was removed from the cluster, and if so adds it
    /// to `removed`. Always false if `removed` is nil.
    private mutating func isSkipped(_ name: String) -> Bool {
        guard let removed else { return false }
        if removed.contains(name) { return true }
        guard hasLoggedRemoval(of: name) else { return false }
        self.removed?.insert(name)
        return true
    }

    /// Returns whether the cluster is finalizing a new format version. Returns false
    /// if a daemon is down or the controller does not answer.
    private func isUpgrading() -> Bool {
        guard
            let upgrade = try? controllers.call(
                API.UpgradeStatus(), deadline: Deadline(seconds: 1)),
            upgrade.daemons.allSatisfy(\.up)
        else { return false }
        return upgrade.phase == "closing"
    }

    /// Returns whether a daemon passes its liveness check, which does not depend on other daemons.
    static func isAlive(_ daemon: DaemonPlan) -> Bool {
        let page =
            switch daemon.kind {
            case .etcd: ("/health", daemon.address)
            case .prometheus: ("/-/ready", daemon.admin)
            case .controller, .node, .router: ("/livez", daemon.admin)
            }
        let response = try? AdminPage.get(page.0, from: page.1, deadline: Deadline(seconds: 1))
        return response?.status == 200
    }
}
