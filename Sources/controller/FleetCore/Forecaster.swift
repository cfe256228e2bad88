// Computes a what-if forecast by running the real controller against a simulated copy of the cluster, in accelerated
// time.

import ControllerCore
import KVBase
import ShardCore

public struct Forecaster {
    /// The most controller steps in one forecast, which take about a minute to compute.
    private static let stepsMax = 4_000_000
    public static let secondsMax: UInt64 = 5 * 366 * 86_400
    /// If no duration is requested, a forecast ends after at least this long without events; see `quiet`. `openEnd`
    /// limits its total duration, and is extended for long waits of rules and for nodes that return.
    private static let quietMin = Nanoseconds.seconds(900)
    private static let openEnd = Nanoseconds.seconds(86_400)
    /// The divisor that sets the size of a time step: a step is at most the time since the last event divided by this,
    /// or one tick if that is longer. This bounds timing errors.
    private static let precision: UInt64 = 20
    /// The longest simulated time step, because rules forget a condition that they have not observed for longer than
    /// this.
    private static let pauseMax = Nanoseconds.seconds(900)
    /// Gradual growth is applied in this many steps.
    private static let growthSteps: UInt64 = 100
    /// The copy rate to assume if the cluster has measured none, in bytes per second. It is the rate of a copy under
    /// load.
    private static let defaultCopyRate: UInt64 = 24 << 20
    /// Lower bounds on the assumed copy rates, in bytes per second. A lower measured rate comes from a tiny copy.
    private static let copyRateMin = (replica: UInt64(8 << 20), shard: UInt64(1 << 20))
    /// The assumed time from the death of a group's leader until the next leader serves. It was measured with long
    /// leases, which is the slower case.
    private static let election = Nanoseconds.milliseconds(235)
    /// The assumed time from the loss of the active controller until another one is active.
    private static let takeOver = Nanoseconds.milliseconds(400)

    private typealias Growing = (table: TableID?, percent: UInt64)

    let question: Question
    private let madeAt: UInt64
    /// Whether the real cluster lacks a measured rate for replica copies or for shard copies, so that `defaultCopyRate`
    /// is assumed.
    private let isCopyRateUnknown: Bool
    var fleet: SimulatedFleet
    /// The simulated time at which the forecast began.
    private var begunAt = Instant.origin
    /// The number of `growthSteps` that have been applied.
    private var growthStep: UInt64 = 0
    private var growing: (load: [Growing], data: [Growing]) = ([], [])
    /// When the lost nodes return. `.distantFuture` if they never do, or already have.
    private var returnsAt = Instant.distantFuture
    private var lastEventAt = Instant.origin
    private var eventCounters: [UInt64] = []

    /// Simulates `question` on a copy of the cluster, and returns the forecast. Throws `.invalidRequest` for values
    /// beyond the limits, `.refused` or `.tableNotFound` if the question does not fit the cluster, and `.newer` if a
    /// later release wrote the cluster's metadata.
    public static func forecast(
        _ question: Question, about copy: ClusterCopy, _ controllers: ControllerCensus
    ) throws(DatabaseError) -> Forecast {
        try question.check()
        var forecaster = try Forecaster(question, copy)
        return try forecaster.run(controllers)
    }

    /// Returns the timeline of a real outage of the named nodes since `since` (Unix milliseconds), and the current load
    /// and size of all nodes, for comparison with a forecast.
    public static func actualOutage(
        _ copy: ClusterCopy, losing names: [String], since: UInt64
    ) throws(DatabaseError) -> (course: OutageTimeline, nodes: [Forecast.Node]) {
        var forecaster = try Forecaster(Question(), copy)
        let controller = forecaster.fleet.controller
        let course = OutageTimeline(
            of: names, in: controller, controller.storedDecisions.filter { $0.at >= since },
            controller.storedOperations.map(\.record))
        forecaster.fleet.begin()
        try forecaster.checkFleet()
        let figures = forecaster.figures()
        return (course, forecaster.nodes(before: figures, after: figures))
    }

    private init(_ question: Question, _ copy: ClusterCopy) throws(DatabaseError) {
        self.question = question
        madeAt = copy.at
        isCopyRateUnknown = copy.replicaCopyRate == nil || copy.shardCopyRate == nil
        fleet = try SimulatedFleet(
            copy,
            paces: FleetTimings(
                election: Self.election,
                replica: max(
                    copy.replicaCopyRate ?? Self.defaultCopyRate, Self.copyRateMin.replica),
                shard: max(copy.shardCopyRate ?? Self.defaultCopyRate, Self.copyRateMin.shard)))
    }

    private func checkFleet() throws(DatabaseError) {
        if let failure = fleet.failure {
            throw DatabaseError(.unavailable, "the simulation cannot continue: \(failure)")
        }
    }

    // MARK: The run

    private mutating func run(_ controllers: ControllerCensus) throws(DatabaseError) -> Forecast {
        let real = fleet.controller.storedOperations.map(\.record).filter { $0.step != .proposed }
        fleet.begin()
        try checkFleet()
        let before = figures()
        let start = Start(
            decision: fleet.controller.storedDecisions.last?.number ?? 0,
            operations: Set(real.map(\.id)), shards: fleet.controller.shards,
            groups: fleet.controller.groups)
        let copied = fleet.model.copiedBytes
        fleet.beginOutages()
        begunAt = fleet.now
        lastEventAt = fleet.now
        try applyChanges(controllers)
        let openEnd = max(Self.openEnd, quiet + quiet) + .seconds(question.away ?? 0)
        let limit = watch(until: begunAt + (question.seconds.map { .seconds($0) } ?? openEnd))
        try checkFleet()
        let after = figures()
        let (events, omitted) = events(since: start)
        var forecast = Forecast(
            question: question, madeAt: madeAt, until: fleet.wallClock(fleet.now), limit: limit,
            course: OutageTimeline(
                of: question.nodes, in: fleet.controller, decisions(since: start),
                operations(since: start)),
            outages: outages(), events: events, omitted: omitted,
            nodes: nodes(before: before, after: after), dangers: fleet.dangers,
            lack: fleet.isControlled
                ? fleet.controller.records.replicaPlanner.firstUnplaceableReplica(now: fleet.now)?
                    .reason : nil,
            copiedBytes: fleet.model.copiedBytes - copied,
            notes: notes(hasCopied: fleet.model.copiedBytes > copied),
            advice: advice(since: start))
        forecast.add(
            controllers.leaderless,
            isRepaired: fleet.isControlled && fleet.controller.repairWait == nil
                && fleet.controller.repairDelays.isEmpty)
        return forecast
    }

    private func notes(hasCopied: Bool) -> [String] {
        guard fleet.isControlled else {
            return ["no active controller is left: nothing is replaced, split or moved"]
        }
        var notes: [String] = []
        if let wait = fleet.controller.repairWait { notes.append("repair waits: \(wait.reason)") }
        notes += fleet.controller.repairDelays.map { "repair waits: \($0.reason)" }
        if hasCopied, isCopyRateUnknown {
            notes.append(
                "copies are assumed to run at 24 MiB/s where no rate has been measured yet")
        }
        return notes
    }

    /// Applies the question's settings, full disks, added nodes and failures to the simulated cluster at once. Growth
    /// over a requested duration is applied later, by `grow`.
    private mutating func applyChanges(_ controllers: ControllerCensus) throws(DatabaseError) {
        for setting in question.settings {
            try fleet.ask(.configure(name: setting.name, value: setting.value))
        }
        for name in question.full { fleet.model.nodes[try position(of: name)].isFull = true }
        for number in 0..<question.added { addNode(number + 1) }
        growing = (try resolve(question.load), try resolve(question.data))
        grow()
        if let away = question.away { returnsAt = begunAt + .seconds(away) }
        let left = controllers.live.count { !question.controllers.contains($0) }
        let canAct = question.controllers.isEmpty || left >= controllers.needed
        fleet.isControlled = canAct && !question.controllers.contains(controllers.activeController)
        var dying: [Int] = []
        for name in question.nodes { dying.append(try position(of: name)) }
        fleet.kill(dying)
        guard !fleet.isControlled, canAct else { return }
        let end = fleet.now + Self.takeOver
        while fleet.now < end { fleet.pass(SimulatedFleet.tickInterval) }
        restartController()
    }

    private mutating func restartController() {
        fleet.isControlled = true
        fleet.takeOver()
        fleet.rejoin()
    }

    /// Restarts the lost nodes if their return is due.
    private mutating func restartLostNodes() {
        guard fleet.now >= returnsAt else { return }
        returnsAt = .distantFuture
        for index in fleet.nodes.indices where question.nodes.contains(fleet.nodes[index].name) {
            fleet.restart(index)
        }
        if !fleet.isControlled { restartController() }
    }

    /// The time without events after which the controller is assumed to decide nothing more. It is at least a tenth
    /// more than the longest wait of a rule, because rules run periodically and time steps are coarse by then.
    private var quiet: Nanoseconds {
        max(Self.quietMin, Nanoseconds(fleet.controller.longestWait.count / 10 * 11))
    }

    /// Runs the simulation until `end` or, without a requested duration, until nothing more happens. Returns a note for
    /// the operator if a limit cut it short.
    private mutating func watch(until end: Instant) -> String? {
        let quiet = quiet
        while fleet.now < end, fleet.failure == nil {
            guard fleet.stepCount < Self.stepsMax else {
                return
                    "the simulation stopped at its work limit; shorten the period with --until"
            }
            detectEvents()
            let rest = fleet.now - lastEventAt
            if question.seconds == nil, rest >= quiet, fleet.model.copiesEnd.isEmpty,
                returnsAt == .distantFuture
            {
                return nil
            }
            var pause = max(
                SimulatedFleet.tickInterval, Nanoseconds(rest.count / Self.precision))
            pause = min(pause, Self.pauseMax, end - fleet.now)
            for due in fleet.model.copiesEnd + fleet.model.elections.map(\.endsAt) + [
                nextGrowth, returnsAt,
            ]
            where due > fleet.now { pause = min(pause, due - fleet.now) }
            fleet.pass(pause)
            restartLostNodes()
            grow()
        }
        return question.seconds == nil
            ? "operations were still running after one simulated day; extend the period with "
                + "--until" : nil
    }

    /// Updates `lastEventAt` if there was a decision, leader change, copy or election, which shortens the time steps.
    private mutating func detectEvents() {
        let marks = [
            fleet.controller.storedDecisions.last?.number ?? 0, fleet.controller.leaderChangeCount,
            UInt64(fleet.model.copiesEnd.count), UInt64(fleet.model.elections.count),
        ]
        guard marks != eventCounters else { return }
        eventCounters = marks
        lastEventAt = fleet.now
    }

    // MARK: Growth

    /// The time between two growth steps.
    private var growthInterval: Nanoseconds {
        Nanoseconds(Nanoseconds.seconds(question.seconds ?? 0).count / Self.growthSteps)
    }

    private var nextGrowth: Instant {
        question.load.isEmpty && question.data.isEmpty || growthStep == Self.growthSteps
            ? .origin : begunAt + growthInterval * (growthStep + 1)
    }

    private mutating func grow() {
        let passed = (fleet.now - begunAt).count
        growthStep =
            question.seconds == nil
            ? Self.growthSteps : min(Self.growthSteps, passed / max(1, growthInterval.count))
        let (requests, data) = (growth(growing.load), growth(growing.data))
        guard var traffic = fleet.model.traffic as? Traffic else { return }
        traffic.grow(requests: requests, data: data)
        fleet.model.traffic = traffic
    }

    private func growth(_ changes: [Growing]) -> Growth {
        var growth = Growth()
        for change in changes {
            // The factor in thousandths, scaled by the share of growth steps applied so far.
            let (less, more) = (100 - min(change.percent, 100), max(change.percent, 100) - 100)
            let factor =
                Growth.none + more * 10 * growthStep / Self.growthSteps
                - less * 10 * growthStep / Self.growthSteps
            if let table = change.table {
                growth.tables[table] = factor
            } else {
                growth.all = factor
            }
        }
        return growth
    }

    private func resolve(_ changes: [Question.Change]) throws(DatabaseError) -> [Growing] {
        var growing: [Growing] = []
        for change in changes {
            let id = try change.table.map { (name) throws(DatabaseError) in try self.table(name) }
            growing.append((id, change.percent))
        }
        return growing
    }

    // MARK: Names

    private func table(_ name: String) throws(DatabaseError) -> TableID {
        let tables = fleet.controller.tables.elements.filter { $0.state == .active }
        guard let table = tables.first(where: { $0.name == name }) else {
            let names = tables.prefix(20).map(\.name).joined(separator: ", ")
            throw DatabaseError(
                .tableNotFound,
                "there is no table named \(name)"
                    + (tables.isEmpty
                        ? "" : "; there are \(names)" + (tables.count > 20 ? " and more" : "")))
        }
        return table.id
    }

    private func position(of name: String) throws(DatabaseError) -> Int {
        guard let index = fleet.nodes.firstIndex(where: { $0.name == name }) else {
            throw DatabaseError(.refused, "there is no node named \(name)")
        }
        return index
    }

    /// Adds an empty node named `new-<number>`, with disks like those of a running node, to the zone with the fewest
    /// running nodes.
    private mutating func addNode(_ number: Int) {
        let live = fleet.nodes.filter { $0.isRunning }
        guard let model = live.first(where: { !$0.isSpare }) ?? live.first else { return }
        let zones = Set(live.map(\.zone)).sorted()
        let zone = zones.min { one, other in
            live.count { $0.zone == one } < live.count { $0.zone == other }
        }
        var name = "new-\(number)"
        while fleet.nodes.contains(where: { $0.name == name }) { name += "-x" }
        let disks = model.disks.map { disk in
            DiskReport(
                path: disk.path, state: .healthy, fileSystem: disk.fileSystem,
                totalBytes: disk.totalBytes, freeBytes: disk.totalBytes, dataBytes: 0)
        }
        let index = fleet.add(
            name: name, zone: zone ?? "", isSpare: false, rpcAddress: "\(name):7400",
            disks: disks)
        fleet.register(index)
    }
}

/// The state of the cluster when the forecast began.
struct Start {
    var decision: UInt64
    /// The operations that the real cluster had already started. Its iteration order is never used.
    var operations: Set<OperationID>
    var shards: Shards
    var groups: Groups
}
