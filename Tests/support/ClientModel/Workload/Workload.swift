import KVBase

public struct WorkloadOptions: Sendable {
    public var clients: Int
    /// What the cluster has when the workload starts. Commands that need more are not used.
    public var formatVersion: FormatVersion
    /// Whether other clients run long programs in the same shards. A leader keeps the commands that wait behind those
    /// alive beyond `request.deadline`.
    public var waitsForLongPrograms = false

    public init(clients: Int = 4, formatVersion: FormatVersion = .highest) {
        precondition((1...Client.countMax).contains(clients))
        (self.clients, self.formatVersion) = (clients, formatVersion)
    }
}

public struct WorkloadStatistics: Equatable, Sendable {
    public var reads = 0
    public var writes = 0
    public var errors = 0
    /// Key families whose history was too ambiguous to check within the search limit.
    public var undecided = 0
    /// Of all replies.
    public var digest: UInt64 = 0
}

/// Clients that send random commands, and check the replies against the documented guarantees.
public final class Workload {
    public enum Pace: Sendable {
        case busy
        /// Few commands, so that simulated time passes quickly.
        case slow
        case paused
    }

    public var pace = Pace.busy { didSet { if pace != oldValue { wakeClients() } } }
    /// The largest offset of a wall clock during the whole run. Nil if there is no bound.
    public var clockError: Nanoseconds?
    /// A canary: writes count as acknowledged when they are sent, which the checkers must notice.
    public var acknowledgesEarly = false
    /// The first one. Clients stop after it.
    public private(set) var violation: ClientViolation?
    public private(set) var statistics = WorkloadStatistics()
    /// What `readEverything` found, by table and key. Redis keys are in `_keys` or `_dbN`.
    public private(set) var contents: [String: [String: String]] = [:]

    private unowned let host: any ClientHost
    /// How long a client waits for a reply. It is longer than `request.deadline`, but shorter than the minute after
    /// which a leader refuses a delayed program.
    private let timeout: Nanoseconds
    private let mix: Mix
    private let history = History()
    private let generator: Generator
    private let clients: [Client]
    private var pacer: Pacer
    private var burstPattern = Generator.Pattern.mixed
    /// Per client, since `resetProgress`.
    private var successes: [Int]
    /// Per client. Only its latest timer starts a pipeline.
    private var timers: [Int]
    /// Commands that any client sends before drawing new ones.
    private var queue: [Command] = []
    private var missingTables: Int

    public init(host: any ClientHost, seed: UInt64, options: WorkloadOptions) {
        let mix = Mix(seed: seed)
        (self.host, self.mix) = (host, mix)
        timeout = .seconds(options.waitsForLongPrograms ? 30 : 8)
        let features = Features(seed: seed)
        generator = Generator(formatVersion: options.formatVersion, features, mix, history)
        clients = (0..<options.clients).map { Client($0, host, mix) }
        pacer = Pacer(clients: options.clients, mix)
        successes = clients.map { _ in 0 }
        timers = successes
        missingTables = generator.tables.count
    }

    // MARK: Control

    /// Starts as `.faulty`. Set it before injecting a fault, and to `.healthy` only after recovery.
    public var condition: ClusterCondition {
        get { history.faults.current }
        set { history.faults.set(newValue, at: host.now) }
    }

    /// A voter needs a snapshot, so `ACKS ALL` writes may be refused. `isAwaited`: one waits, and its outcome may remain unknown.
    public func recordVoterSnapshot(isAwaited: Bool) {
        history.faults.recordVoterSnapshot(at: host.now, isAwaited: isAwaited)
    }

    /// The version that all daemons have reached.
    public var formatVersion: FormatVersion {
        get { generator.formatVersion }
        set { generator.formatVersion = newValue }
    }

    /// The table of a database that must be declared as sharded before `start`.
    public var shardedDatabase: String? {
        generator.features.databases.first { $0 == Features.shardedDatabase }.map(
            Features.tableName)
    }

    /// Call before a node's clocks stand still for `duration`.
    public func allowForStoppedClocks(_ duration: Nanoseconds) {
        history.stoppedTime = history.stoppedTime + duration
    }

    /// Whether the tables exist.
    public var isReady: Bool { missingTables == 0 }
    public var isIdle: Bool { queue.isEmpty && !clients.contains(where: \.isBusy) }
    /// A client with fewer than five successful commands since `resetProgress`.
    public var unservedClient: Int? { successes.firstIndex { $0 < 5 } }

    public func resetProgress() { successes = clients.map { _ in 0 } }

    /// Creates the tables, then runs at `pace`.
    public func start() {
        for table in generator.tables {
            let words = ["KV.CREATE", table.name] + table.options + ["IFMISSING"]
            enqueue(Command(words: words)) { [unowned self] exchange in
                if exchange.reply != .ok { report(exchange.violation("unexpected reply")) }
                missingTables -= 1
            }
        }
        wakeClients()
        enforceTimeouts()
    }

    /// Raises the load briefly, unless it was just raised. Call it when something is about to happen.
    public func burst() {
        guard pace == .busy, pacer.beginBurst(at: host.now) else { return }
        burstPattern = generator.pattern()
        wakeClients()
    }

    /// A burst has begun, but has not filled the cluster's queues yet.
    public var isRampingUp: Bool { pacer.isRampingUp }

    /// A key in use, for an operator to work on: the hot one, if there is one.
    public func splitPoint(_ random: inout SeededRandom) -> (table: String, key: String)? {
        if case .hotCounter(let key) = burstPattern, pacer.isInBurst {
            return (key.container, key.name)
        }
        let family = generator.families.randomElement(using: &random)
        guard let key = family?.keys.randomElement(using: &random) else { return nil }
        guard let table = key.table, !key.mayBeInline else {
            return (Features.tableName(ofDatabase: key.database), key.words[0])
        }
        return (table, key.name)
    }

    /// Pauses the load, and reads every key that was ever used. It is complete once `isIdle`.
    public func readEverything() {
        (pace, contents) = (.paused, [:])
        for command in generator.readsOfEverything() {
            enqueue(command) { [unowned self] exchange in
                guard let key = command.keys.first, let reply = exchange.reply,
                    ![.null, .array([]), .wrongType].contains(reply)
                else { return }
                contents[key.container, default: [:]][key.name] = reply.description
            }
        }
        wakeClients()
    }

    /// Checks all replies so far. Commands in flight are abandoned, and count as unknown.
    public func checkHistory() {
        for client in clients where client.isBusy { abandon(client) }
        guard violation == nil else { return }
        do { statistics.undecided = try history.check(clockError: clockError) } catch {
            report(error)
        }
    }

    // MARK: Events

    public func receive(_ bytes: [UInt8], for client: Int) {
        do {
            if let pipeline = try clients[client].receive(bytes) {
                finish(pipeline, of: clients[client], .answered)
            }
        } catch { report(error) }
    }

    /// The connection broke, or could not be established.
    public func didDisconnect(_ client: Int) {
        finish(clients[client].didDisconnect(), of: clients[client], .disconnected)
    }

    // MARK: Pipelines

    private enum Ending { case answered, disconnected, abandoned }

    private func report(_ violation: ClientViolation) {
        guard self.violation == nil else { return }
        self.violation = violation
        host.didFind(violation)
    }

    /// Retries the command until it has a result.
    private func enqueue(_ command: Command, _ completion: @escaping (Exchange) -> Void) {
        var retried = command
        retried.followUp = { [unowned self] exchange throws(ClientViolation) in
            if exchange.result == nil { enqueue(command, completion) } else { completion(exchange) }
            return try command.followUp?(exchange)
        }
        queue.append(retried)
    }

    private func wakeClients() {
        for client in clients { wake(client, after: pacer.thinkTime()) }
    }

    private func wake(_ client: Client, after delay: Nanoseconds) {
        timers[client.number] += 1
        host.schedule(after: delay) { [weak self, timer = timers[client.number]] in
            if self?.timers[client.number] == timer { self?.begin(client) }
        }
    }

    private func begin(_ client: Client) {
        guard !client.isBusy, violation == nil else { return }
        if !queue.isEmpty {
            let commands = Array(queue.suffix(isReady ? 64 : 1))
            queue.removeLast(commands.count)
            return client.send(commands, .atOnce)
        }
        guard pace != .paused else { return }
        guard isReady else { return wake(client, after: .milliseconds(50)) }
        let delivery: Client.Delivery = mix.choose([
            "at once": .atOnce, "fragmented": .fragmented, "sequential": .sequential,
        ])
        let commands = generator.pipeline(
            pacer.isInBurst ? burstPattern : .mixed, for: client.number)
        // Staggered commands meet the most different states of the cluster while their order still matters.
        client.send(commands, pacer.isInBurst && !mix.oneIn(4) ? .staggered : delivery)
        guard mix.oneIn(200) else { return }
        host.schedule(after: mix.duration(upTo: .milliseconds(10))) { [weak self] in
            self?.abandon(client)
        }
    }

    /// The application closes its connection without waiting for replies.
    private func abandon(_ client: Client) {
        host.disconnect(client.number)
        finish(client.didDisconnect(), of: client, .abandoned)
    }

    private func enforceTimeouts() {
        for client in clients where client.isBusy && host.now - client.lastActivity > timeout {
            host.disconnect(client.number)
            didDisconnect(client.number)
        }
        host.schedule(after: .seconds(1)) { [weak self] in self?.enforceTimeouts() }
    }

    private func finish(_ exchanges: [Exchange], of client: Client, _ ending: Ending) {
        var followUps: [Command] = []
        do {
            for var exchange in exchanges {
                exchange.reply?.add(to: &statistics.digest)
                host.didComplete(exchange.command.label, error: exchange.reply?.errorCode) {
                    exchange.text
                }
                if acknowledgesEarly, exchange.command.isWrite { exchange.end = exchange.start }
                try history.record(exchange)
                if let next = try exchange.command.followUp?(exchange) { followUps.append(next) }
            }
            if ending != .abandoned { try AvailabilityChecker.check(exchanges, history.faults) }
        } catch { return report(error) }
        // A router answers `SELECT` even if it can serve nothing else.
        let pipeline = exchanges.filter { !$0.command.isSelect }
        let served = pipeline.filter { $0.result != nil }
        successes[client.number] += served.count
        statistics.writes += served.count(where: \.command.isWrite)
        statistics.reads += served.count { !$0.command.isWrite }
        statistics.errors += pipeline.count - served.count
        // A cursor may be local to the router, so follow-ups end with the connection.
        if ending == .answered, !followUps.isEmpty { return client.send(followUps, .atOnce) }
        if pacer.isBurstDue(at: host.now) { burst() }
        var delay = queue.isEmpty ? pacer.delay(afterCommands: pipeline.count, at: pace) : .zero
        if served.isEmpty { delay = delay + .milliseconds(50) }
        wake(client, after: delay)
    }
}
