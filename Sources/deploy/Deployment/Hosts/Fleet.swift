import DeployCore
import KVBase
import Synchronization
import Threads

/// The SSH sessions to all hosts. An unreachable host is an error only once it is needed.
public final class Fleet: Sendable {
    private final class Sessions: Sendable {
        let byName = Mutex<[String: Result<HostSession, DeployError>]>([:])

        /// The open sessions, sorted by host name.
        var open: [HostSession] {
            byName.withLock { $0 }.values.compactMap { try? $0.get() }.filter(\.isConnected)
                .sorted { $0.name < $1.name }
        }
    }

    public let progress: HostProgress
    private let commands: ClusterCommands
    private let parallelism: Int
    private let sessions = Sessions()
    private let connector: Mutex<SSHConnector>
    private let heldLock = Mutex<DeploymentLock?>(nil)
    /// The names of the controllers' hosts, a majority of which must keep the deployment lock. Empty until `lock` is
    /// called.
    private let lockVoters = Mutex<[String]>([])
    private let heartbeats: Ticker

    public init(
        connectingTo targets: [SSHTarget], options: SSHOptions, progress: HostProgress,
        commands: ClusterCommands = ClusterCommands()
    ) {
        self.progress = progress
        self.commands = commands
        parallelism = options.parallelism
        connector = Mutex(SSHConnector(options: options, progress: progress))
        let interval = Nanoseconds.milliseconds(UInt64(options.idleSeconds) * 1_000 / 9)
        heartbeats = Ticker(name: "heartbeats", every: interval) { [sessions] in
            for session in sessions.open { session.sendHeartbeat() }
        }
        open(targets)
    }

    deinit { close() }

    /// The names of the reachable hosts, sorted.
    public var reachable: [String] { sessions.open.map(\.name) }

    /// The hosts that could not be reached, or whose connection was lost since.
    public var failures: [String: DeployError] {
        sessions.byName.withLock { $0 }.compactMapValues {
            switch $0 {
            case .success(let session): session.failure
            case .failure(let error): error
            }
        }
    }

    /// Returns the host's session. Throws if the host is unreachable, or if the deployment lock has lost its majority,
    /// which another operator may then acquire.
    public func session(_ name: String) throws(DeployError) -> HostSession {
        try requireLockQuorum()
        guard let result = sessions.byName.withLock({ $0[name] }) else {
            throw DeployError(.unreachable, host: name, "not among the cluster's hosts")
        }
        return try result.get()
    }

    /// Opens SSH sessions to the hosts not tried yet, and extends the deployment lock to them if it is held.
    public func connect(_ targets: [SSHTarget]) throws(DeployError) {
        let known = sessions.byName.withLock { Set($0.keys) }
        open(targets.filter { !known.contains($0.name) })
        try heldLock.withLock { $0 }?.acquire(on: sessions.open.filter { !known.contains($0.name) })
    }

    /// Returns the host's session, or opens a new one if it was lost, as in a reboot. If the deployment lock is held,
    /// the new session takes it before it is used. Until then, the locks on the other hosts keep other commands out.
    func reconnect(_ target: SSHTarget) throws(DeployError) -> HostSession {
        if let open = sessions.open.first(where: { $0.name == target.name }) { return open }
        let attempt = Sessions()
        connector.withLock {
            $0.connect([target]) { name, result in attempt.byName.withLock { $0[name] = result } }
        }
        guard let session = try attempt.byName.withLock({ $0[target.name] })?.get() else {
            throw DeployError(.unreachable, host: target.name, "cannot connect")
        }
        do throws(DeployError) {
            try heldLock.withLock { $0 }?.acquire(on: [session])
        } catch {
            session.close()
            throw error
        }
        sessions.byName.withLock { $0[target.name] = .success(session) }
        return session
    }

    /// Takes the deployment lock on every reachable host until `close`, and throws unless that includes a majority of
    /// the hosts in `controllers`. `command`, such as `apply`, is shown to other operators.
    public func lock(command: String, controllers: [String]) throws(DeployError) {
        try lockReachableHosts(command: command)
        lockVoters.withLock { $0 = controllers }
        try requireLockQuorum()
    }

    func lockReachableHosts(command: String) throws(DeployError) {
        guard heldLock.withLock({ $0 == nil }) else { return }
        let lock = DeploymentLock(command: command, progress: progress)
        try lock.acquire(on: sessions.open)
        heldLock.withLock { $0 = lock }
    }

    /// Runs `body` for the hosts in parallel, and returns each host's result or error by name.
    public func map<Value: Sendable>(
        _ names: [String], _ body: @escaping @Sendable (HostSession) throws(DeployError) -> Value
    ) -> [String: Result<Value, DeployError>] {
        let results = inParallel(names, atOnce: parallelism) { name in
            Result { () throws(DeployError) in try body(self.session(name)) }
        }
        return Dictionary(zip(names, results)) { first, _ in first }
    }

    /// Like `map`, but throws the first error once all hosts have finished.
    @discardableResult
    public func all<Value: Sendable>(
        _ names: [String], _ body: @escaping @Sendable (HostSession) throws(DeployError) -> Value
    ) throws(DeployError) -> [String: Value] {
        let results = map(names, body)
        var values: [String: Value] = [:]
        for name in names { values[name] = try results[name]?.get() }
        return values
    }

    public func close() {
        _ = inParallel(sessions.open, atOnce: parallelism) { $0.close() }
    }

    private func requireLockQuorum() throws(DeployError) {
        try LockQuorum.require(
            controllers: lockVoters.withLock { $0 }, locked: reachable, failures: failures,
            commands: commands)
    }

    private func open(_ targets: [SSHTarget]) {
        connector.withLock { [sessions] in
            $0.connect(targets) { name, result in sessions.byName.withLock { $0[name] = result } }
        }
    }
}
