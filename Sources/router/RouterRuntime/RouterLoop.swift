import BuildInfo
import Configuration
import Cryptography
import Daemon
import EventLoop
import KVBase
import Metrics
import RPC
import RouterCore
import ShardCore
import Synchronization
import SystemdSupport
import TelemetryCore
import Threads
import Trust
import WireProtocol

/// Owns a `Router` with its sockets and timers, all of which are confined to the event loop's thread.
final class RouterLoop: LoopService {
    /// The longest time that a shutdown may take, whatever the request deadline. It is below systemd's stop timeout.
    private static let stopMax = Nanoseconds.seconds(60)
    /// A load balancer is assumed to be present for this long after the last KV.READY.
    private static let checkMemory = Nanoseconds.seconds(30)
    /// The file descriptors reserved for controllers, the admin server and files, besides two for each node.
    private static let descriptorsKept = 48
    /// How often nodes are pinged, which is several times within `RouterReadiness.silenceMax`.
    private static let pingInterval = Nanoseconds.milliseconds(250)
    /// How often to look for clients that requiring authentication would lock out.
    private static let unauthenticatedCheckInterval = Nanoseconds.seconds(10)
    private static let quotaInterval = Nanoseconds.milliseconds(500)
    /// The listen backlog, as in `kvrouter.socket`. Clients that connect while the router restarts wait in this queue.
    private static let backlog = 4_096

    let loop: EventLoop
    private(set) var options: RouterOptions
    let log: ComponentLog
    let status: RouterStatus
    private(set) var transport: RPCTransport!
    let keyring: Keyring
    let telemetry: TelemetryReporter
    private(set) var controllers: ControllerLink!
    private(set) var router: Router!
    /// The highest command latency since the last telemetry report.
    var slowestRequest = Nanoseconds.zero
    var usage: UsageTracker
    private let descriptorsMax: Int

    private(set) var listeners: [TCPListener] = []
    private let refused: RefusedClients
    private(set) var passwords: PasswordChecks!
    private(set) var nodes: [NodeID: NodeClient] = [:]
    private var cluster: UInt64 = 0
    private var timer: LoopTimer?
    private var timerAt = Instant.distantFuture
    private var isControllerTimerArmed = false
    /// When a client last sent KV.READY.
    var checkedAt: Instant?
    private var phase = Phase.serving
    /// The longest request deadline that was configured since the start. Requests that began before a reload may still
    /// be retried for this long.
    private var longestDeadline: Nanoseconds

    private enum Phase {
        case serving
        /// Serves until load balancers have noticed, then goes through `Router.shutdown`.
        case leaving
        case ended
    }

    init(
        loop: EventLoop, options: RouterOptions, credentials: Credentials, status: RouterStatus,
        log: ComponentLog
    ) throws(DatabaseError) {
        self.loop = loop
        self.options = options
        self.status = status
        self.log = log
        refused = RefusedClients(loop: loop)
        longestDeadline = options.core.tuning.requestDeadline
        usage = UsageTracker(now: loop.now)
        keyring = Keyring(credentials, loop: loop, log: log)
        telemetry = TelemetryReporter(loop: loop, keyring: keyring)
        descriptorsMax = Int(ProcessMetrics.maxFileDescriptors() ?? 1_024)
        router = Router(
            host: self, settings: options.core, security: credentials.state,
            seed: Host.randomSeed())
        // This is registered before the transport's own hook, so that whatever `endTurn` sends leaves in the same turn.
        loop.onTurnEnd { [unowned self] in endTurn() }
        transport = RPCTransport(loop: loop)
        transport.clock = status.clock
        passwords = PasswordChecks(loop: loop)
        keyring.secure(transport)
        keyring.knowsNode = { [unowned self] in router.core.map.nodes[$0].map(\.name) ?? $1 == $1 }
        let accept: (TCPConnection) -> Void = { [unowned self] in self.accept($0) }
        for descriptor in options.inheritedSockets {
            listeners.append(
                try TCPListener(loop: loop, adoptingFileDescriptor: descriptor, accept: accept))
        }
        if listeners.isEmpty {
            listeners.append(
                try TCPListener(
                    loop: loop, address: options.listen, backlog: Self.backlog, accept: accept))
        }
        // This must follow the listeners, since controllers are told their address.
        controllers = ControllerLink(host: self, addresses: options.controllers)
        keyring.onChange { [unowned self] in followKeyring() }
        keyring.start { options.controllers }
        loop.schedule(
            after: TelemetryReporter.firstReportDelay, repeating: TelemetryReport.interval
        ) {
            [unowned self] in reportTelemetry()
        }
        loop.schedule(after: .seconds(1), repeating: .seconds(1)) { [unowned self] in
            status.clock.update()
            controllers.ping()
        }
        loop.schedule(after: Self.pingInterval, repeating: Self.pingInterval) { [unowned self] in
            for node in sortedNodes { node.ping() }
        }
        loop.schedule(
            after: Self.unauthenticatedCheckInterval, repeating: Self.unauthenticatedCheckInterval
        ) {
            [unowned self] in
            router.clients.reportUnauthenticated()
        }
        loop.schedule(
            after: ClientRegistry.deadlineInterval, repeating: ClientRegistry.deadlineInterval
        ) {
            [unowned self] in
            router.tick()
            router.clients.enforceDeadlines(wallClock: wallClock)
            if router.takeMemoryDecline() { MemoryWatch.process.trimSoon() }
        }
        loop.schedule(after: Self.usageInterval, repeating: Self.usageInterval) { [unowned self] in
            router.tick()
            publishUsage()
        }
        loop.schedule(after: Self.quotaInterval, repeating: Self.quotaInterval) { [unowned self] in
            if router.quotas.hasQuotas {
                controllers.report(router.quotas.takeReport(now: loop.now))
            }
            let statistics = router.quotas.statistics
            status.quotas.withLock { $0 = statistics }
        }
    }

    /// The address on which the router accepts clients.
    var localAddress: SocketAddress { listeners.first?.localAddress ?? options.listen }

    func hello(expecting node: NodeID) -> Hello {
        Hello(
            role: .router, cluster: cluster, expects: node, name: options.core.name,
            addresses: [
                (options.announced ?? localAddress).description, options.advertisedAdmin,
            ], version: BuildInfo.version, formatVersions: .supported(from: router.formatVersion),
            supportsTelemetry: true)
    }

    /// Adopts the cluster ID from the first controller that connects.
    func learn(cluster: UInt64) {
        if self.cluster == 0 { self.cluster = cluster }
    }

    // MARK: Clients

    /// The most client connections: the `clients.max` setting, or fewer if the open file limit is reached first.
    var sessionsMax: Int {
        let descriptors = descriptorsMax - Self.descriptorsKept - 2 * nodes.count
        return min(options.core.clientsMax, max(1, descriptors))
    }

    private func accept(_ connection: TCPConnection) {
        guard router.admitClient(from: connection.remoteAddress, limit: sessionsMax) else {
            return refuse(connection)
        }
        ClientConnection(connection, host: self).start()
    }

    private func refuse(_ connection: TCPConnection) {
        refused.add(
            connection, security: keyring.clients, isProxy: isProxy(connection),
            candidates: max(0, router.clients.count - sessionsMax))
        let isByChoice = router.clients.count >= options.core.clientsMax
        log.warning(
            "client refused: "
                + (isByChoice
                    ? "clients.max is reached"
                    : "the open file limit is reached; raise it (LimitNOFILE=)"),
            [
                LogField("clients", router.clients.count),
                LogField("open_files_allowed", descriptorsMax),
            ])
    }

    func isProxy(_ connection: TCPConnection) -> Bool {
        options.proxies.contains { $0.contains(connection.remoteAddress.host) }
    }

    // MARK: Nodes

    /// The nodes in order of ID, so that a simulation is repeatable.
    private var sortedNodes: [NodeClient] { nodes.values.sorted { $0.node < $1.node } }

    /// The nodes whose connection failed and has not been reestablished, in order of ID.
    var lostNodes: [NodeID] { sortedNodes.filter(\.isLost).map(\.node) }

    func mapDidChange() {
        status.clock.setVoters(
            router.core.map.nodes.elements.filter(\.hasOwnName).map { ($0.name, $0.rpcAddress) })
        for node in router.core.map.nodes.elements where nodes[node.id]?.address != node.rpcAddress
        {
            nodes[node.id]?.close()
            do throws(DatabaseError) {
                let address = try SocketAddress.parse(node.rpcAddress)
                nodes[node.id] = NodeClient(
                    node: node.id, address: address, text: node.rpcAddress, host: self)
            } catch {
                log.error("node \(node.name) cannot be reached: \(error.message)")
            }
        }
        for client in sortedNodes where router.core.map.nodes[client.node] == nil {
            nodes[client.node] = nil
            client.close()
        }
    }

    // MARK: Turns

    private func endTurn() {
        router.endTurn()
        armTimer()
        if router.shutdown != .none, router.isIdle { finishStop() }
    }

    private func armTimer() {
        let wake = router.nextWake
        // An overdue timer is replaced, since it did not run while the machine was suspended.
        guard wake < .distantFuture, wake < timerAt || timerAt <= router.now else { return }
        timer?.cancel()
        timerAt = wake
        timer = loop.schedule(after: wake - loop.now) { [unowned self] in
            timer = nil
            timerAt = .distantFuture
            router.advance()
        }
    }

    /// Arms the timer that retries and expires table requests.
    func wakeForControllers() {
        guard !isControllerTimerArmed else { return }
        isControllerTimerArmed = true
        loop.schedule(after: .milliseconds(50)) { [unowned self] in
            isControllerTimerArmed = false
            router.tick()
            if controllers.advance(now: router.now) { wakeForControllers() }
        }
    }

    // MARK: Reload

    func reload(_ settings: Settings) {
        options.follow(settings)
        longestDeadline = max(longestDeadline, options.core.tuning.requestDeadline)
        router.reload(options.core)
        followKeyring()
    }

    private func followKeyring() {
        router.setSecurity(
            keyring.state, formerAuthorities: keyring.credentials.issuers.former.map(\.der))
    }

    // MARK: Stopping

    var isStopping: Bool { phase != .serving }

    /// Begins the shutdown, and makes KV.READY fail. If a load balancer has recently polled KV.READY, clients are still
    /// served for `stop.delay`.
    func stop() {
        guard !isStopping else { return }
        phase = .leaving
        let isBalanced = checkedAt.map { loop.now - $0 < Self.checkMemory } ?? false
        let delay = isBalanced ? options.stopDelay : .zero
        guard delay > .zero else { return leave(within: Self.stopMax) }
        log.info("shutting down: still serving until load balancers notice")
        loop.schedule(after: delay) { [unowned self] in leave(within: Self.stopMax - delay) }
    }

    /// Stops accepting clients, and ends the event loop once all replies are written, or after `time` at the latest. A
    /// socket from systemd continues to queue connections for the next process.
    private func leave(within time: Nanoseconds) {
        for listener in listeners { listener.close() }
        controllers.send(router.meter.takeReport())
        controllers.report(router.takeShardingReports())
        // One more turn reads the commands that are already in the sockets.
        loop.schedule(after: .milliseconds(1)) { [unowned self] in router.shutdown = .closingIdle }
        loop.schedule(after: Router.idleCloseDelay) { [unowned self] in
            if router.shutdown == .closingIdle { router.shutdown = .draining }
        }
        loop.schedule(after: min(longestDeadline + .seconds(1), time)) { [unowned self] in
            finishStop()
        }
    }

    private func finishStop() {
        guard phase != .ended else { return }
        phase = .ended
        reportTelemetry(isLast: true)
        controllers.close()
        for client in sortedNodes { client.close() }
        loop.stop()
    }

    /// Releases threads, sessions and connections. Call after the loop has ended.
    func close() {
        passwords.close()
        telemetry.close()
        keyring.close()
        router.clients.removeAll()
        nodes = [:]
    }
}
