// A whole cluster in one thread: the cores of nodes, routers, controllers and metadata as they run in production,
// on simulated clocks, disks and network, driven by one seed.
//
// A run has three parts: disturbances under load, in which nothing wrong may ever happen; then everything heals,
// and whatever was begun must end; then a minority is lost for good, and the rest must serve on and
// make whole what it had. Or a majority is, and operators revive what is left.

import ControllerCore
import KVBase
import NodeCore
import ShardCore

public final class WholeCluster {
    private struct Occurrence {
        let process: SimulatedProcess?
        let life: UInt64
        let body: () -> Void
    }

    static let table = "t"
    private static let comesUpMax = Nanoseconds.seconds(60)
    static let settlesMax = Nanoseconds.seconds(180)
    private static let storyMax = 100

    let options: ClusterOptions
    /// True time, in nanoseconds.
    private(set) var time: UInt64 = 1_000_000_000
    private var heap = EventHeap<Occurrence>()
    var trace = TraceDigest()
    var report: ClusterReport

    /// Disturbances happen. Else the network loses nothing, and disks are quick.
    private(set) var isDisturbed = false
    private(set) var isTableThere = false
    private(set) var controllers: [ClusterController] = []
    private(set) var routers: [ClusterRouter] = []
    private(set) var nodes: [ClusterNode] = []
    var clients: [ClusterClient] = []
    var wires: [Wire] = []
    /// Connections that were broken during a cut seem to stand until then.
    var wiresBreakUntil: UInt64 = 0
    var wiresMade: UInt32 = 0
    /// `blocked[from][to]`: nothing passes.
    var blocked: [[Bool]] = []
    /// Of the newest cut.
    var cutNumber: UInt64 = 0
    var truths = SortedRecords<GroupID, GroupTruth>()
    var history = ClusterHistory()
    /// Groups go on without entries that were committed: `truths` and `history` are of the time before.
    var isPastLost = false
    /// What each group held when a reconciliation asked first. For look-up only.
    var firstTold: [GroupID: [ShardHolding]] = [:]
    /// Where each replica was made. For look-up only.
    var homes: [ReplicaID: ClusterNode] = [:]
    /// A replica that lacks what it had: no other may until the group has got over it.
    var damaged: StoredReplica?
    /// A new replica that gets nothing, as if its copy took hours.
    var starved = ReplicaID.none
    /// Nothing is amiss that would excuse one.
    var areErrorsWrong = false
    /// Of writes that took effect.
    var numbers: Set<RequestNumber> = []
    /// By revision. For look-up only.
    var metadata: [Revision: MetadataEvent] = [:]
    /// The newest that a controller has sent to the metadata.
    var lastTransaction: MetadataTransaction?
    var disturbancesDone = 0
    var requestsMade: UInt64 = 0
    /// How much of what a new cluster is asked for is done; and what it is asked for now, and since when.
    var wishesDone = 0
    var wish: (id: RequestID, since: UInt64)?

    var networkRandom: SeededRandom
    var diskRandom: SeededRandom
    var clientRandom: SeededRandom
    var disturbanceRandom: SeededRandom
    var processRandom: SeededRandom

    public static func run(_ options: ClusterOptions) -> ClusterReport {
        WholeCluster(options).run()
    }

    private init(_ options: ClusterOptions) {
        self.options = options
        report = ClusterReport(options: options)
        var random = SeededRandom(seed: options.seed)
        networkRandom = random.fork()
        diskRandom = random.fork()
        clientRandom = random.fork()
        disturbanceRandom = random.fork()
        processRandom = random.fork()
        var places = 0
        func process(_ name: String) -> SimulatedProcess {
            defer { places += 1 }
            let drift = options.driftPartsPerMillionMax
            let rate = drift == 0 ? 0 : Int64(random.below(2 * drift)) - Int64(drift)
            return SimulatedProcess(
                place: places, name: name,
                clock: DriftingClock(offset: random.below(1 << 40), partsPerMillion: rate),
                wallSkew: .milliseconds(random.below(options.wallSkewMillisMax + 1)))
        }
        let members = (1...options.controllers).map { "controller-\($0)" }
        controllers = members.indices.map {
            ClusterController(self, process(members[$0]), number: $0 + 1, of: members)
        }
        routers = (1...options.routers).map { ClusterRouter(self, process("router-\($0)")) }
        nodes = (1...options.nodes + options.spares).map {
            ClusterNode(
                self, process("node-\($0)"), isSpare: $0 > options.nodes,
                zone: options.zones == 0 ? "" : "zone-\($0 % options.zones)")
        }
        clients = (0..<options.clients).map { ClusterClient($0) }
        blocked = Array(repeating: Array(repeating: false, count: places), count: places)
    }

    // MARK: The run

    private func run() -> ClusterReport {
        for controller in controllers { controller.start() }
        for node in nodes { node.start() }
        for router in routers { router.start() }
        if wait(Self.comesUpMax, for: found) {
            isTableThere = true
            isDisturbed = true
            for client in clients { begin(client) }
            scheduleDisturbance()
            if options.setsClocks { setClocks(SeededRandom(seed: SeededRandom.mix(options.seed))) }
            pass(.seconds(options.seconds))
            heal()
            if settle() {
                report.operationsDone = operationsDone
                if let trial = options.trial, undergo(trial) { report.trial = trial }
            }
            if settle() { options.losesMajority ? loseMajority() : getOverLoss() }
        }
        report.digest = trace.value
        report.simulatedNanoseconds = time
        // What is still to happen holds on to this.
        heap = EventHeap()
        for process in processes where process.isUp { process.end() }
        wires = []
        return report
    }

    private func getOverLoss() {
        if options.hasTightDisks { tightenDisks() }
        if options.leavesWorkPaused { leaveWorkPaused() }
        loseMinority()
        if wait(Self.settlesMax, for: { self.whatIsLost }) { scan() }
        if options.idles { idle() }
    }

    var processes: [SimulatedProcess] {
        controllers.map(\.process) + routers.map(\.process) + nodes.map(\.process)
    }

    /// Everything works again.
    private func heal() {
        isDisturbed = false
        healLinks()
        for process in processes where process.isPaused { process.resume() }
        for process in processes { process.wallStep = 0 }
        for node in nodes { node.isDiskFull = false }
        for controller in controllers where !controller.process.isUp { controller.start() }
        for router in routers where !router.process.isUp { router.start() }
        for node in nodes where !node.process.isUp { node.start() }
        for client in clients { client.succeeded = 0 }
    }

    private func settle() -> Bool {
        wait(Self.settlesMax) {
            letGo()
            return whatIsLeft
        }
    }

    /// Nobody writes any more: what is read is the newest that the model has.
    private func scan() {
        for client in clients { client.isAtWork = false }
        pass(.seconds(10))
        for node in nodes
        where node.process.isUp && !node.process.isPaused && node.unconfirmed.count > 0 {
            fail(.service, "\(node.process.name) keeps a read that nobody waits for")
        }
        let reader = clients[0]
        for key in MigrationSimulation.keys where report.failure == nil {
            reader.succeeded = 0
            _ = wait(Self.settlesMax) { [self] in
                if reader.succeeded > 0 { return nil }
                if reader.asked == nil {
                    let get = ClusterClient.Command(code: .get, key: key)
                    ask(reader, [get], floors: [history.count(key)])
                }
                return "key \(key) cannot be read at the end"
            }
        }
    }

    // MARK: Time

    func now(of process: SimulatedProcess) -> Instant { process.clock.read(at: time) }

    /// In nanoseconds since 1970.
    func wallClock(of process: SimulatedProcess) -> UInt64 {
        UInt64(1_800_000_000_000_000_000 + process.wallStep) + time + process.wallSkew.count
    }

    /// With a process: unless that ends before.
    func later(
        _ delay: Nanoseconds, on process: SimulatedProcess? = nil, _ body: @escaping () -> Void
    ) {
        at(time + delay.count, on: process, body)
    }

    func at(_ time: UInt64, on process: SimulatedProcess?, _ body: @escaping () -> Void) {
        heap.push(Occurrence(process: process, life: process?.life ?? 0, body: body), at: time)
    }

    /// As long as the process lives.
    func every(
        _ interval: Nanoseconds, on process: SimulatedProcess, _ body: @escaping () -> Void
    ) {
        later(interval, on: process) { [self] in
            every(interval, on: process, body)
            body()
        }
    }

    func pass(_ duration: Nanoseconds) {
        let end = time + duration.count
        while report.failure == nil, heap.nextTime.map({ $0 <= end }) ?? false,
            let (due, occurrence) = heap.pop()
        {
            time = max(time, due)
            report.events += 1
            guard let process = occurrence.process else {
                occurrence.body()
                continue
            }
            guard process.isUp, process.life == occurrence.life else { continue }
            trace.add(time << 8 | UInt64(process.place))
            process.take(occurrence.body)
        }
        if report.failure == nil { time = end }
    }

    /// Until `obstacle` is nil.
    func wait(_ limit: Nanoseconds, for obstacle: () -> String?) -> Bool {
        let end = time + limit.count
        while report.failure == nil {
            guard let left = obstacle() else { return true }
            guard time < end else {
                fail(.progress, left)
                break
            }
            pass(.milliseconds(50))
        }
        return false
    }

    // MARK: Outcomes

    func fail(_ rule: ClusterRule, _ text: String) {
        guard report.failure == nil else { return }
        report.failure = ClusterReport.Failure(rule: rule, text: text, time: time / 1_000_000)
    }

    func tell(_ text: String) {
        if report.story.count == Self.storyMax { report.story.removeFirst() }
        report.story.append("\(time / 1_000_000) \(text)")
    }
}
