import AdminHTTP
import ControllerCore
import Daemon
import KVBase
import MetadataCore
import RPC
import Synchronization

/// The data for the controller's HTTP pages. The event loop publishes it, and the admin server's thread reads it.
final class ControllerPages: Sendable {
    private let queues = Mutex("{}\n")
    private let reason = Mutex<String?>(nil)
    /// The targets by Prometheus job; empty until they are known.
    private let targets = Mutex<[String: [ScrapeTarget]]>([:])
    let alerts = AlertInbox()
    let console = ConsolePages()

    /// Why this controller cannot become active. Nil if nothing prevents it, or if the only reason is that another
    /// controller is active.
    var obstacle: String? { reason.withLock { $0 } }

    /// Adds `/debug/queues`, `/alerts`, `/alerts/heartbeat`, `/targets/JOB` and `/runbooks/`.
    func add(to daemon: DaemonContext) {
        for job in ["kvcontrollerd", "kvnode", "kvrouter"] {
            daemon.addPage("/targets/\(job)") { [self] _ in
                // After an error, Prometheus keeps its previous targets.
                guard let known = targets.withLock({ $0[job] }) else {
                    return .text("not known yet\n", status: 503)
                }
                return AdminResponse(contentType: "application/json", body: AdminJSON.encode(known))
            }
        }
        RunbookPages.add(to: daemon)
        daemon.addAction("/alerts") { [alerts] in alerts.receive($0.body) }
        daemon.addAction("/alerts/heartbeat") { [alerts] in alerts.receiveHeartbeat($0.body) }
        daemon.addDebugPage("queues") { [self] _ in .json(queues.withLock { $0 }) }
    }

    /// The scrape targets of the nodes, which are empty until they are known.
    var nodes: [ScrapeTarget] { targets.withLock { $0["kvnode"] ?? [] } }

    func publish(targets: [String: [ScrapeTarget]]) { self.targets.withLock { $0 = targets } }

    func publish(_ core: CoreDriver, sessions: [ControllerSession]) {
        let waiting = sessions.reduce(0) { $0 + $1.requestsWaiting }
        let unsent = sessions.reduce(0) { $0 + $1.connection.pendingBytes }
        let controller = core.controller
        let open = controller?.storedOperations.count { !$0.record.isFinished } ?? 0
        let page =
            "{\"acting\":\(controller?.isActive ?? false)"
            + ",\"connections\":\(sessions.count)"
            + ",\"map_followers\":\(sessions.count(where: \.followsMap))"
            + ",\"requests_waiting\":\(waiting),\"unsent_bytes\":\(unsent)"
            + ",\"table_procedures\":\(controller?.proceduresInFlight ?? 0)"
            + ",\"operations_open\":\(open)"
            + ",\"metadata_revision\":"
            + "\"\(core.backend.state?.revision.rawValue ?? 0)\"}\n"
        queues.withLock { $0 = page }
        let obstacle = core.obstacle
        reason.withLock { $0 = obstacle }
    }
}
