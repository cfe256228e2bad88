import KVBase
import NodeCore
import ShardCore

/// Sends heartbeats and command outcomes to all controllers, and fences stale ones. It is a class because a
/// connection may close, and call back, during a send.
final class ControllerLinks {
    private let context: NodeContext
    private var links: [ControllerLink] = []
    /// The newest term in which a controller has commanded this node.
    private(set) var term = Term.none
    var copyLimit = ClusterCopyLimit()
    private var outcomes: [CommandOutcome] = []

    private var lastRefusal: String?

    init(_ context: NodeContext) { self.context = context }

    func open(_ links: [ControllerLink]) { self.links = links }
    func close() { for link in links { link.close() } }

    /// Whether an active controller has accepted this node's registration.
    var isRegistered: Bool { links.contains(where: \.isRegistered) }
    var connectedCount: Int { links.count(where: \.isConnected) }
    var canReport: Bool { links.contains(where: \.canReport) }
    var statuses: [NodeStatus.ControllerStatus] { links.map(\.status) }
    /// The reason for the last rejected registration; nil while the node is registered.
    var refusal: String? { isRegistered ? nil : lastRefusal }

    /// Records the response to a registration. `reason` is nil if it was accepted.
    func didRespond(refusal reason: String?) { lastRefusal = reason }

    /// Records the term of a controller's commands. Returns false if a controller with a higher term has sent any.
    func accept(_ term: Term) -> Bool {
        guard term >= self.term else { return false }
        self.term = term
        return true
    }

    // MARK: Sending

    /// Reports the outcome of a controller's command, and requests a heartbeat. Does nothing if `waiter` is not for
    /// such a command.
    func finish(
        _ waiter: Waiter, error: DatabaseError?, floor: Sequencer = .zero,
        shards: [ShardInventory]? = nil
    ) {
        guard waiter.slot == Waiter.commandSlot else { return }
        send(
            CommandOutcome(
                id: waiter.token, controllerTerm: Term(UInt64(waiter.generation)), error: error,
                floor: floor, shards: shards))
        context.reportSoon()
    }

    /// Sends the outcome at the end of this turn, or at once if it lists shards.
    func send(_ outcome: CommandOutcome) {
        guard outcome.shards != nil else { return outcomes.append(outcome) }
        for link in links { link.send([outcome]) }
    }

    /// Sends the turn's outcomes, and heartbeats if they were requested. Returns whether it sent heartbeats.
    func flush() -> Bool {
        if !outcomes.isEmpty {
            let outcomes = outcomes
            self.outcomes.removeAll()
            for link in links { link.send(outcomes) }
        }
        guard let scope = context.takeHeartbeatRequest() else { return false }
        for link in links { link.sendHeartbeat(scope) }
        return true
    }

    /// Sends telemetry to all controllers, including standbys, so that the history survives a failover.
    func sendTelemetry() { for link in links { link.sendTelemetry() } }

    func ping() { for link in links { link.ping() } }

    func sendStatements() { for link in links { link.sendStatement() } }

    func reportUnreachable(_ peer: NodeID) { for link in links { link.reportUnreachable(peer) } }
}
