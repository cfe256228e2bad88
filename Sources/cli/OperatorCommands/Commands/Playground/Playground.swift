import AdminAPI
import Foundation
import Glibc
import KVBase
import OperatorClient

/// Starts and stops the daemons of a playground (a local cluster), and records their processes in its directory.
struct Playground {
    let directory: PlaygroundDirectory
    private(set) var state: PlaygroundState
    let signals = SignalWatch()

    /// The seconds that a daemon gets to exit after SIGTERM, before it is killed.
    static let stopSeconds = 15.0
    /// The number of seconds that `playground start` waits for the whole cluster to serve. After that, it is enough
    /// that the started daemon is alive.
    private static let clusterWaitSeconds = 15.0
    private static let interruption = "interrupted while starting"

    init(_ directory: PlaygroundDirectory, _ state: PlaygroundState) {
        self.directory = directory
        self.state = state
    }

    var daemons: [DaemonPlan] { directory.daemons(state) }

    /// The directory of the client certificate; nil if the cluster needs no authentication.
    var identityDirectory: String? { directory.publicFile(state).identity(in: directory.path) }
    var identity: ClientIdentity? {
        identityDirectory.flatMap { try? ClientIdentity(directory: $0) }
    }

    var controllers: ControllerClient {
        ControllerClient(
            addresses: daemons.filter { $0.kind == .controller }.map(\.address), identity: identity)
    }

    func isRunning(_ daemon: DaemonPlan) -> Bool {
        state.processes[daemon.name]?.isRunning(daemon) ?? false
    }

    /// Waits up to 10 s for killed daemons to finish exiting. Until their last thread releases its files, they appear
    /// to be running.
    func awaitExits() throws(Failure) {
        let deadline = Deadline(seconds: 10)
        while !deadline.hasPassed, state.processes.values.contains(where: \.isExiting) {
            try signals.check(after: 10, Self.interruption)
        }
    }

    /// Rereads the state file, which another kvctl may have changed. Returns false if the playground no longer exists.
    mutating func reload() throws(Failure) -> Bool {
        guard let state = try directory.state() else { return false }
        self.state = state
        return true
    }

    /// Sets the plan for the next start of Prometheus, unless Prometheus is already running.
    mutating func use(_ plan: PrometheusPlan) {
        guard !daemons.contains(where: { $0.kind == .prometheus && isRunning($0) }) else { return }
        state.plan.prometheus = plan
    }

    /// Sets the plan's backup option at the key path `backup` to `location`, for the next start. Throws if that changes
    /// the value while a daemon of one of the `kinds` is running.
    mutating func use(
        _ location: String?, for backup: WritableKeyPath<PlaygroundPlan, String?>,
        by kinds: [DaemonPlan.Kind]
    ) throws(Failure) {
        let present = state.plan[keyPath: backup]
        guard present != location else { return }
        if let running = daemons.first(where: { kinds.contains($0.kind) && isRunning($0) }) {
            let use =
                backup == \PlaygroundPlan.backupKey
                ? "has another backup key"
                : "backs up to \(present ?? state.plan.backupDestination ?? "nowhere")"
            throw Failure(
                .refused,
                "\(running.name) is running and \(use): stop the playground "
                    + "first (kvctl playground down --dir \(Shell.quote(directory.path)))"
            )
        }
        state.plan[keyPath: backup] = location
    }

    /// Adds nodes to the plan and returns their names. The plan is saved when one of them starts.
    mutating func add(nodes count: Int, isSpare: Bool) throws(Failure) -> [String] {
        let former = Set(daemons.map(\.name))
        guard state.plan.totalNodes + count <= PlaygroundPlan.nodesMax else {
            throw Failure(
                .refused,
                "a playground can have at most \(PlaygroundPlan.nodesMax) nodes, and this "
                    + "one has \(state.plan.totalNodes)")
        }
        state.plan.added = (state.plan.added ?? []) + Array(repeating: isSpare, count: count)
        return daemons.map(\.name).filter { !former.contains($0) }
    }

    // MARK: Starting

    /// Throws if a port of `daemons` stays in use for two seconds. A process that was just killed
    /// keeps its ports until its last thread has finished its I/O.
    func checkPorts(of daemons: [DaemonPlan]) throws(Failure) {
        let deadline = Deadline(seconds: 2)
        for daemon in daemons {
            for (port, use) in daemon.ports {
                while !Self.isFree(port), !deadline.hasPassed {
                    _ = signals.waitForStop(milliseconds: 20)
                }
                if Self.isFree(port) { continue }
                let free = stride(from: 7000, through: 60_000, by: 200).first { base in
                    base != state.plan.portBase
                        && (0..<100).allSatisfy { Self.isFree(base + $0) }
                }
                let hint = free.map { ", such as --port-base \($0)" } ?? ""
                throw Failure(
                    .refused,
                    "port \(port) (\(use) of \(daemon.name)) is taken: stop what listens "
                        + "there, or create the playground with another --port-base\(hint)")
            }
        }
    }

    /// Lets the daemons that this process starts upgrade stores of an old release, unless the environment says otherwise.
    /// Does nothing while a daemon runs, because it may be of that release.
    func allowOfflineUpgrade() {
        let own = daemons.filter { [.controller, .node, .router].contains($0.kind) }
        guard !own.contains(where: isRunning) else { return }
        // A flag would change the command line, by which a running daemon is recognized.
        for name in ["KVCONTROLLERD_UPGRADE_OFFLINE", "KVNODE_UPGRADE_OFFLINE"] {
            setenv(name, "true", 0)
        }
    }

    /// Starts `daemons` and records their processes in the state file. None of them may be running already.
    mutating func start(_ daemons: [DaemonPlan]) throws(Failure) {
        for daemon in daemons where access(daemon.binary, X_OK) != 0 {
            throw Failure(
                .failure, "there is no program \(daemon.binary): build it first (make build)")
        }
        try checkPorts(of: daemons)
        try LocalFiles.createDirectory(directory.path + "/logs")
        let isNew = state.nodeIDs.isEmpty
        for daemon in daemons {
            if daemon.kind == .router {
                try LocalFiles.createDirectory(daemon.home)
            } else {
                for data in daemon.data { try LocalFiles.createDirectory(data) }
            }
            if daemon.kind == .prometheus, let prometheus = state.plan.prometheus {
                try directory.write(
                    prometheus.configuration(
                        asking: self.daemons.filter { $0.kind == .controller }),
                    to: "prometheus.yml", of: daemon)
            }
            try issueCertificate(daemon)
            state.processes[daemon.name] = try DaemonProcess.spawn(daemon)
            state.removedNodes?.removeAll { $0 == daemon.name }
            try directory.save(state)
            if isNew, daemon.kind == .node { try awaitRegistration(of: daemon) }
        }
    }

    /// Issues the certificates of a daemon and of the playground's owner, if they are missing.
    private func issueCertificate(_ daemon: DaemonPlan) throws(Failure) {
        guard let security = state.plan.security,
            [.controller, .node, .router].contains(daemon.kind)
        else { return }
        let authority = try PlaygroundCA(
            of: daemons, copy: directory.rootSecretDirectory, security)
        try authority.issueCertificate(daemon)
        if let own = directory.publicFile(state).identity {
            try authority.issueOwnerCertificate(in: own)
        }
    }

    /// Reissues the certificate of a secure playground's owner if the CA has changed since.
    static func renewIdentity(in path: String) throws(Failure) {
        let directory = try PlaygroundDirectory(path)
        guard let state = try directory.state(), let security = state.plan.security,
            let own = directory.publicFile(state).identity, directory.ownershipRefusal == nil
        else { return }
        try PlaygroundCA(
            of: directory.daemons(state), copy: directory.rootSecretDirectory, security
        ).issueOwnerCertificate(in: own)
    }

    /// Returns the names of the nodes among `stopped` that were removed from the cluster, and records them in the state
    /// file. Only an active controller knows about removals, so this first starts the stopped controllers and etcd. A
    /// node whose data was deleted is not included, because it can join as a new node.
    mutating func findRemovedNodes(among stopped: [DaemonPlan]) throws(Failure) -> [String] {
        let former = stopped.filter { daemon in
            daemon.kind == .node && state.nodeIDs[daemon.name] != nil
                && daemon.data.contains {
                    (try? FileManager.default.contentsOfDirectory(atPath: $0))?.isEmpty == false
                }
        }
        guard !former.isEmpty else { return [] }
        try checkPorts(of: stopped)
        let first = stopped.filter { $0.kind == .etcd || $0.kind == .controller }
        try start(first)
        // Without an active controller all nodes start, and `waitUntilReady` reports the cause.
        let deadline = Deadline(seconds: 5)
        var members: [String]?
        while members == nil, !deadline.hasPassed, first.allSatisfy(isRunning) {
            members = try? controllers.call(API.ListNodes(), deadline: deadline).nodes.map(\.name)
            if members == nil { try signals.check(after: 20, Self.interruption) }
        }
        guard let members else { return [] }
        let check = ReadinessCheck(self)
        let removed = former.map(\.name).filter { name in
            !members.contains(name)
                && (state.removedNodes?.contains(name) == true || check.hasLoggedRemoval(of: name))
        }
        for name in removed { state.processes[name] = nil }
        state.removedNodes = removed.isEmpty ? nil : removed
        try directory.save(state)
        return removed
    }

    /// Waits briefly for a new node to register, so that node-1 gets ID 1 and so on.
    /// `waitUntilReady` reports a node that is slow or dies.
    private func awaitRegistration(of daemon: DaemonPlan) throws(Failure) {
        let deadline = Deadline(seconds: 2)
        while !deadline.hasPassed, isRunning(daemon) {
            let page = try? AdminPage.get("/readyz", from: daemon.admin, deadline: deadline)
            if page?.status == 200 { return }
            try signals.check(after: 10, Self.interruption)
        }
    }

    /// Waits up to `seconds` until `daemons` are ready and every group has a leader. Throws at once
    /// if a daemon exits.
    mutating func waitUntilReady(_ daemons: [DaemonPlan], seconds: Double) throws(Failure) {
        let deadline = Deadline(seconds: seconds)
        var readiness = ReadinessCheck(self, skipsRemoved: true)
        while let obstacle = try obstacle(to: daemons, &readiness) {
            if deadline.hasPassed {
                throw Failure(
                    .failure,
                    "not ready after \(Int(seconds)) s: \(obstacle.reason)"
                        + tail(of: obstacle.daemon))
            }
            try signals.check(after: 50, Self.interruption)
        }
        for name in readiness.removed?.sorted() ?? [] {
            Terminal.say("not waiting for \(name): it was removed from the cluster")
        }
    }

    /// Waits up to `seconds` for `daemon` and the cluster to be ready, and returns nil once they are. If the daemon is
    /// alive but the cluster still does not serve after `clusterWaitSeconds`, returns the reason. Throws if the daemon
    /// exits or the wait times out.
    mutating func waitUntilStarted(
        _ daemon: DaemonPlan, seconds: Double
    ) throws(Failure) -> String? {
        let deadline = Deadline(seconds: seconds)
        let clusterDeadline = Deadline(seconds: min(seconds, Self.clusterWaitSeconds))
        var readiness = ReadinessCheck(self)
        while let obstacle = try obstacle(to: [daemon], &readiness) {
            if obstacle.concernsCluster, clusterDeadline.hasPassed, ReadinessCheck.isAlive(daemon) {
                return obstacle.reason
            }
            // It keeps running, because its data may belong to a member under another name.
            if deadline.hasPassed, daemon.kind == .node, readiness.hasLoggedRemoval(of: daemon.name)
            {
                throw Failure(
                    .failure,
                    "\(daemon.name) was removed from the cluster, and runs without joining it; stop it,"
                        + " and delete its data to start it as a new node")
            }
            if deadline.hasPassed {
                throw Failure(
                    .failure,
                    "\(daemon.name) is running but not ready after \(Int(seconds)) s: \(obstacle.reason)"
                        + tail(of: daemon))
            }
            try signals.check(
                after: 50, "\(daemon.name) is running but not ready yet: \(obstacle.reason)")
        }
        return nil
    }

    /// Returns what keeps `daemons` or the cluster from serving, or nil if all are ready. Also saves newly learned node
    /// IDs. Throws if one of the daemons has exited.
    private mutating func obstacle(
        to daemons: [DaemonPlan], _ readiness: inout ReadinessCheck
    ) throws(Failure) -> ReadinessCheck.Obstacle? {
        for daemon in daemons where !isRunning(daemon) {
            throw Failure(.failure, "\(daemon.name) exited while starting" + tail(of: daemon))
        }
        let obstacle = readiness.obstacle(to: daemons)
        let nodes = readiness.nodeIDs
        if nodes != state.nodeIDs, !nodes.isEmpty {
            state.nodeIDs.merge(nodes) { _, new in new }
            try directory.save(state)
        }
        return obstacle
    }

    // MARK: Stopping

    /// Kills `daemons` with SIGKILL, to simulate a machine failure. Returns the names of the daemons that were running.
    mutating func kill(_ daemons: [DaemonPlan]) throws(Failure) -> [String] {
        let running = daemons.filter(isRunning)
        signal(SIGKILL, running)
        if let survivor = waitForEnd(of: running, seconds: 5).first {
            throw Failure(.failure, "cannot stop \(survivor.name)")
        }
        for daemon in daemons { state.processes[daemon.name] = nil }
        try directory.save(state)
        return running.map(\.name)
    }

    /// Stops `daemons` with SIGTERM, or SIGKILL after a timeout, and returns the names of the daemons that were
    /// running. The order is Prometheus, routers, nodes, controllers and etcd.
    @discardableResult
    mutating func stop(_ daemons: [DaemonPlan]) throws(Failure) -> [String] {
        var stopped: [String] = []
        for kind in [DaemonPlan.Kind.prometheus, .router, .node, .controller, .etcd] {
            let running = daemons.filter { $0.kind == kind && isRunning($0) }
            signal(SIGTERM, running)
            // A daemon that was suspended with SIGSTOP would never handle SIGTERM.
            signal(SIGCONT, running)
            var left = waitForEnd(of: running, seconds: Self.stopSeconds)
            if !left.isEmpty {
                let names = left.map(\.name).joined(separator: ", ")
                Terminal.say("\(names): still running after \(Int(Self.stopSeconds)) s, killing")
                signal(SIGKILL, left)
                left = waitForEnd(of: left, seconds: 5)
            }
            if let survivor = left.first {
                throw Failure(.failure, "cannot stop \(survivor.name)")
            }
            stopped += running.map(\.name)
        }
        for daemon in daemons { state.processes[daemon.name] = nil }
        try directory.save(state)
        return stopped
    }

    private func signal(_ signal: Int32, _ daemons: [DaemonPlan]) {
        for daemon in daemons { state.processes[daemon.name]?.signal(signal) }
    }

    /// Waits up to `seconds` for `daemons` to exit, and returns those that still run.
    private func waitForEnd(of daemons: [DaemonPlan], seconds: Double) -> [DaemonPlan] {
        let deadline = Deadline(seconds: seconds)
        var left = daemons.filter(isRunning)
        while !left.isEmpty, !deadline.hasPassed {
            _ = signals.waitForStop(milliseconds: 20)
            left = left.filter(isRunning)
        }
        return left
    }

    // MARK: Helpers

    /// Returns the last lines of a daemon's log, formatted to be appended to an error message.
    func tail(of daemon: DaemonPlan) -> String {
        let lines =
            LocalFiles.tail(of: daemon.log, bytesMax: 16_384)?.split(separator: "\n").suffix(15)
            ?? []
        guard !lines.isEmpty else { return "; its log \(daemon.log) is empty" }
        return "; the end of \(daemon.log):\n" + lines.map { "  " + $0 }.joined(separator: "\n")
    }

    private static func isFree(_ port: Int) -> Bool {
        let descriptor = socket(
            AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return true }
        defer { close(descriptor) }
        var on: Int32 = 1
        setsockopt(
            descriptor, SOL_SOCKET, SO_REUSEADDR, &on, socklen_t(MemoryLayout<Int32>.size))
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = in_port_t(UInt16(port).bigEndian)
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        return withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0
            }
        }
    }
}
