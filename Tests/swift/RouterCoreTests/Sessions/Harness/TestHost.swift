// Runs the production `Router` on a virtual clock, with two nodes and a controller.

import KVBase
import PubSubCore
import QuorumCore
import SecurityCore
import ShardCore
import Testing
import WireProtocol

@testable import RouterCore

/// Table `t` has the keys below "m" on node 1 and the others on node 2. Plain keys are on node 1.
final class TestHost: RouterHost {
    private(set) var router: Router!
    private(set) var store = TestStore()
    var generator: SeededRandom
    /// Nodes apply a request at once, and its response waits here.
    private(set) var responses: [(node: NodeID, bytes: Bytes)] = []
    /// Controller requests and password checks.
    private var completions: [() -> Void] = []
    /// While true, `run` delivers neither of them.
    var isHolding = false
    /// Nodes reject the next requests with these errors.
    var nodeErrors: [ErrorCode] = []
    var controllerError: DatabaseError?
    /// Called before a node applies a request.
    var willApply: (ClientOperation) -> Void = { _ in }
    /// The table that the controller reports as still being created.
    var creatingTable: String? { didSet { revision += 1 } }
    /// How long the controller takes to drop a table.
    var dropDelay: Nanoseconds?
    /// Shared by the routers of a test. The hub's node leads group 1.
    let hubs: TestHubs
    private(set) var sentFrames: [Bytes] = []
    private(set) var pieceRequests: [Bytes] = []
    private(set) var tableRequests: [TableRequest] = []
    /// The user of each of `tableRequests`; nil for the router's own.
    private(set) var tableRequestUsers: [String?] = []
    private(set) var commandLatencies: [Nanoseconds] = []
    private(set) var linkReports: [[TransactionLink]] = []
    /// Applied to each table of the next map.
    var configureTable: (inout Table) -> Void = { _ in } { didSet { revision += 1 } }
    /// The one-byte key at which `_keys` is split between the two groups; nil if it has one shard.
    var keyspaceSplit: UInt8? { didSet { revision += 1 } }
    private var clients: [TestClient] = []
    private var timers: [(at: Instant, body: () -> Void)] = []
    /// The controller's tables, in order of their IDs. Nil once dropped.
    private var tables: [String?] = ["t", Table.keyspace] { didSet { revision += 1 } }
    private var revision: UInt64 = 1

    init(
        seed: UInt64 = 1, hubs: TestHubs = TestHubs(), hasKeys: Bool = true,
        formatVersion: FormatVersion = .highest,
        _ configure: (inout RouterSettings) -> Void = { _ in }
    ) {
        self.hubs = hubs
        if !hasKeys { tables = ["t"] }
        Invariants.enable()
        generator = SeededRandom(seed: seed)
        var settings = RouterSettings()
        configure(&settings)
        router = Router(host: self, settings: settings, security: SecurityState(), seed: seed)
        router.raiseFormatVersion(to: formatVersion)
        hubs.attach(router)
        publishMap()
        for node in 1...UInt32(2) { router.nodeDidOpen(NodeID(node)) }
    }

    /// A host whose nodes evaluate programs, which commands on hashes that are not tables need.
    static func withPrograms(
        seed: UInt64 = 1, hasKeys: Bool = true, formatVersion: FormatVersion = .highest,
        _ configure: (inout RouterSettings) -> Void = { _ in }
    ) -> TestHost {
        let host = TestHost(seed: seed, hasKeys: hasKeys, formatVersion: formatVersion, configure)
        host.store.evaluatesPrograms = true
        return host
    }

    deinit {
        for client in clients { client.session = nil }
        router.clients.removeAll()
    }

    func publishMap() {
        guard router.core.map.revision != Revision(revision) else { return }
        var changes: [MapChange] = []
        for id in 1...UInt32(2) {
            let node = Node(
                id: NodeID(id), name: "node-\(id)", rpcAddress: "", adminAddress: "", zone: "",
                isSpare: false, diskCount: 1)
            let group = Group(id: GroupID(id), engine: .lsm, placements: [], state: .active)
            let leader = GroupLeader(group: group.id, term: Term(1), node: node.id)
            changes += [.node(node), .group(group), .leader(leader)]
        }
        for case (let id, let name?) in zip(UInt32(1)..., tables) {
            var table = Table(
                id: TableID(id), name: name, partitioning: .range, engine: .lsm, replicas: 3,
                state: name == creatingTable ? .creating : .active)
            configureTable(&table)
            changes.append(.table(table))
            let split = id == 1 ? 0x6D : name == Table.keyspace ? keyspaceSplit : nil
            let ranges =
                split.map { [KeyRange(start: [], end: [$0]), KeyRange(start: [$0], end: nil)] }
                ?? [KeyRange(start: [], end: nil)]
            for (group, range) in zip(UInt32(1)..., ranges) {
                let shard = Shard(
                    id: ShardID(2 * id + group), table: table.id, range: range,
                    group: GroupID(group), epoch: Epoch(1), state: .active)
                changes.append(.shard(shard))
            }
        }
        let revision = Revision(revision)
        #expect(router.apply(MapUpdate(isFull: true, from: .none, to: revision, changes: changes)))
    }

    // MARK: Driving

    /// Gives a name to an empty table that the router has not heard of. The controller's next response reveals the
    /// table, unless it has been dropped again.
    func claim(_ name: String, isDropped: Bool = false) {
        if !isDropped { tables.append(name) }
        claim(name, for: TableID(isDropped ? 1_000 : UInt32(tables.count)))
    }

    func claim(_ name: String, for table: TableID) { store.claim(name, for: table) }

    /// Turns an inline hash into a table, as a router of release 0.5 can, without telling this router.
    func convertHash(_ name: String) {
        #expect(throws: Never.self) {
            try store.copyFields(of: name, to: ShardID(2 * UInt32(tables.count + 1) + 1))
        }
        claim(name)
    }

    /// Drops a table, without telling the router. Its claim on the name stays.
    @discardableResult func dropTable(_ name: String) -> TableID? {
        guard let index = tables.firstIndex(of: name) else { return nil }
        tables[index] = nil
        let id = UInt32(index + 1)
        store.droppedShards.formUnion([ShardID(2 * id + 1), ShardID(2 * id + 2)])
        return TableID(id)
    }

    func copyKey(_ name: String, to target: String) { store.copyKey(name, to: target) }

    func connect(_ configure: (TestClient) -> Void = { _ in }) -> TestClient {
        let client = TestClient()
        configure(client)
        client.session = router.openSession(on: client)
        clients.append(client)
        return client
    }

    /// Sends a pipeline, runs, and returns the client's new replies.
    func exchange(_ client: TestClient, _ commands: String...) -> [String] {
        client.send(commands)
        run()
        return client.takeReplies()
    }

    /// Runs turns until only the passing of time can make progress.
    func run(fragmented: Bool = false) { while turn(fragmented: fragmented) {} }

    /// Delivers input, and some of the responses in any order. Returns whether more can happen.
    func turn(fragmented: Bool) -> Bool {
        var hasPolled = false
        for client in clients {
            if client.poll() { hasPolled = true }
            let fragment = 1 + Int(generator.below(1 << generator.below(11)))
            client.deliverInput(atMost: fragmented ? fragment : 64 << 10)
        }
        if !isHolding {
            for _ in 0..<generator.below(UInt64(responses.count + 1)) {
                deliverResponse(Int(generator.below(UInt64(responses.count))))
            }
            if !completions.isEmpty, generator.chance(1, in: 2) { completions.removeFirst()() }
        }
        if !isHolding { hubs.deliver(to: router) }
        router.endTurn()
        for violation in router.clients.all.compactMap(\.violatedInvariant) {
            Issue.record("\(violation)")
        }
        for client in clients where client.poll() { hasPolled = true }
        return hasPolled || clients.contains(where: \.canSend)
            || !isHolding
                && !(responses.isEmpty && completions.isEmpty && !hubs.hasEvents(for: router))
    }

    func deliverResponse(_ index: Int) {
        let (node, bytes) = responses.remove(at: index)
        do {
            try bytes.withUnsafeBytes { try router.receiveResponses(from: node, $0) }
        } catch {
            Issue.record(error)
        }
    }

    /// Advances the clock in steps.
    func wait(_ time: Nanoseconds, step: Nanoseconds = .milliseconds(10)) {
        let end = now + time
        while now < end {
            now = now + step
            router.tick()
            let due = timers.filter { $0.at <= now }
            timers.removeAll { $0.at <= now }
            for timer in due { timer.body() }
            if router.nextWake <= now { router.advance() }
            if wallClock % ClientRegistry.deadlineInterval.count == 0 {
                router.clients.enforceDeadlines(wallClock: wallClock)
            }
            run()
        }
    }

    // MARK: RouterHost

    private(set) var now = Instant.origin + .seconds(1)
    var wallClock: UInt64 { (now - Instant.origin).count }
    var clusterNanoseconds: UInt64 { wallClock }
    var controllersSilentSince: Instant?
    let localAddress = SocketAddress(host: "192.0.2.9", port: 6_379)
    let processIdentity = ProcessIdentity(version: "test", processID: 1, runID: "run")
    var processUsage = ProcessUsage()

    func schedule(after delay: Nanoseconds, _ body: @escaping () -> Void) {
        timers.append((now + delay, body))
    }

    /// Its nodes run no scripts, and neither fetch nor send pieces.
    func send(_ kind: FrameKind, to node: NodeID, _ body: (inout ByteWriter) -> Void) {
        var request = ByteWriter()
        body(&request)
        if kind == .pieceRequest { return pieceRequests.append(request.bytes) }
        #expect(kind == .scriptKill)
        let outcome = request.bytes.prefix(8) + [0]
        schedule(after: .zero) { [unowned self] in
            outcome.withUnsafeBytes { try! router.receiveKillOutcome(from: node, $0) }
        }
    }

    func send(_ requests: UnsafeRawBufferPointer, to node: NodeID) {
        sentFrames.append(Bytes(requests))
        var reader = ByteReader(requests)
        do {
            while !reader.isAtEnd {
                let token = try reader.readUInt32()
                let operation = try ClientOperation(from: &reader)
                willApply(operation)
                let result =
                    nodeErrors.isEmpty
                    ? store.apply(operation, at: clusterTime)
                    : TestStore.Result(error: nodeErrors.removeFirst())
                responses.append((node, result.response(token: token)))
            }
        } catch {
            Issue.record(error)
        }
    }

    func request(
        _ request: TableRequest, for origin: RequestOrigin?,
        unless objection: (() -> DatabaseError?)?,
        _ completion: @escaping (DatabaseError?) -> Void
    ) {
        tableRequests.append(request)
        tableRequestUsers.append(origin?.user)
        let respond = { [unowned self] in completion(controllerError ?? execute(request)) }
        if case .drop = request, let dropDelay {
            schedule(after: dropDelay, respond)
        } else {
            completions.append(respond)
        }
    }

    private func execute(_ request: TableRequest) -> DatabaseError? {
        defer { publishMap() }
        switch request {
        case .create(let name, _, _, _, _, _, _, _, _):
            if !tables.contains(name) { tables.append(name) }
        case .grow: Issue.record("routers convert no hashes")
        case .drop(let name):
            if dropTable(name) == nil { return DatabaseError(.tableNotFound, "no such table") }
        case .confirmMap, .number, .flush: break
        }
        return nil
    }

    func refreshMap() { completions.append { [unowned self] in publishMap() } }

    /// A verifier is the password itself.
    func checkPassword(
        _ password: Bytes, _ secret: PasswordCheck.Secret, user: String, host: String,
        _ waiter: PasswordCheck.Waiter
    ) -> PasswordCheck.Verdict {
        let isRight = secret == .text(password) || secret == .verifiers([password])
        completions.append { if waiter.isWaiting() { waiter.completion(isRight ? password : nil) } }
        return .pending
    }

    func record(_ latencies: LatencySamples) {
        for run in latencies.commands {
            commandLatencies += repeatElement(run.duration, count: Int(run.count))
        }
    }

    func send(_ input: HubInput, toHub node: NodeID) { hubs.receive(input, from: router, at: node) }

    func send(_ inquiry: WriteInquiry, to node: NodeID) {
        Issue.record("leaders never change during a write")
    }
    func send(_ waits: [WaitCancellation], to node: NodeID) { Issue.record("no programs") }
    func send(_ requests: [QuorumRequest], to node: NodeID) { Issue.record("no quorum tables") }
    func requestSequencerID(_ completion: @escaping (NodeID?) -> Void) {
        Issue.record("no quorum tables")
    }

    func report(_ links: [TransactionLink]) { linkReports.append(links) }
    func mapDidChange() {}
    func reportUnreachable(_ node: NodeID) {}
    func checkReadiness() -> String? { nil }
    /// Not SHA-1, but of its length.
    func sha1(_ bytes: UnsafeRawBufferPointer) -> Bytes {
        withUnsafeBytes(of: stableHash(bytes)) { Bytes($0) } + Bytes(repeating: 0, count: 12)
    }
    func log(_ event: RouterEvent) {}
    func publishStatus() {}
    func record(_ usage: [UsageKey: Usage]) {}
    func recordUnauthenticatedClient(host: String, user: String) {}
    func latencies(of operation: OperationClass) -> LatencySummary { LatencySummary() }
}
