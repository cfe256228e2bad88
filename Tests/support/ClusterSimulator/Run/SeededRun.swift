// The phases of one run of `kvsim cluster`, as docs/internals/simulation.md lists them.

import AdminAPI
import ClientModel
import ControllerCore
import KVBase
import NodeCore
import SimulatedHosts

public final class SeededRun {
    private let options: ClusterOptions
    private let plan: RunPlan
    private let cluster: SimulatedCluster
    private let clients: SimulatedClients
    private let operators: Operators
    private var random: SeededRandom
    private var disturbances = 0
    private var backupCheck: BackupCheck?
    private var faultyMachine: FaultyMachine?
    private var pubSub: PubSubClients?
    private var dueInterruption: (kind: Disturbance, details: SeededRandom)?

    private var workload: Workload { clients.workload }
    private var recorder: Recorder { cluster.recorder }

    public static func run(
        _ options: ClusterOptions, in directory: ScratchDirectory? = nil,
        trace: ((String) -> Void)? = nil
    ) -> ClusterReport {
        let plan = RunPlan(
            seed: options.seed, revives: options.revives, restores: options.restores,
            handsOver: options.handsOver, isFaulty: options.isFaulty)
        let run = SeededRun(
            options, plan, SimulatedCluster(plan.cluster, in: directory, trace: trace))
        do {
            try run.runPhases()
        } catch {
            // Ignored if the error is the recorded failure.
            run.recorder.fail(.service, "\(error)")
        }
        return run.finish()
    }

    private init(_ options: ClusterOptions, _ plan: RunPlan, _ cluster: SimulatedCluster) {
        self.options = options
        self.plan = plan
        self.cluster = cluster
        random = cluster.world.random.fork()
        var workload = WorkloadOptions(
            clients: plan.clients, formatVersion: plan.cluster.controllerOptions.initialFormat)
        // Under small limits, the scripts of the backup's journals hold their shards for seconds.
        workload.waitsForLongPrograms = options.restores
        clients = SimulatedClients(
            world: cluster.world, routers: cluster.routers.map(\.address), seed: random.next(),
            options: workload,
            recorder: cluster.recorder)
        operators = Operators(cluster, splitPoint: clients.workload.splitPoint)
    }

    private func runPhases() throws {
        try start()
        if options.publishes { try startPublishing() }
        try disturb()
        backupCheck?.stopWriting()
        try settle()
        if let faultyMachine {
            recorder.record("phase: repair of silent damage")
            try faultyMachine.records.expectRepair(operators)
            try settle()
        }
        if let pubSub {
            pubSub.stopPublishing()
            try cluster.waitUntilResolved(timeout: SimulatedCluster.settleTimeout) {
                pubSub.outstanding
            }
            pubSub.expectsNoInterruption = false
        }
        if let backupCheck {
            recorder.record("phase: restores")
            let losesChanges = options.kinds.contains {
                [.fullDisk, .putBack, .damage, .revertNode].contains($0)
            }
            try backupCheck.verify(allowsGaps: losesChanges, &random)
        }
        if let trial = plan.trial {
            recorder.record("phase: trial \(trial)")
            if try Trials(cluster, workload, operators, random: random.fork()).run(trial) {
                recorder.count("trial.\(trial)")
            }
            try settle()
        }
        switch plan.ending {
        case .finalReads: try verifyData()
        case .minorityLoss(let hasTightDisks, let leavesWorkPaused, let idles):
            recorder.record("phase: minority loss")
            workload.condition = .faulty
            var loss = MinorityLoss(cluster, random: random.fork())
            if hasTightDisks { try loss.tightenDisks() }
            if leavesWorkPaused { try loss.leaveWorkPaused(operators) }
            loss.loseDaemons()
            try waitForService { Convergence(cluster).pendingRepair }
            try verifyData()
            if idles { try loss.expectQuietDecisionLog() }
        case .majorityLoss:
            try verifyData()
            recorder.record("phase: majority loss")
            try UnsafeRecovery(cluster, operators).run(&random)
        }
    }

    private func finish() -> ClusterReport {
        let statistics = workload.statistics
        cluster.world.record(statistics.digest)
        var report = ClusterReport(options: options, failure: recorder.failure)
        report.digest = cluster.world.digest
        report.simulatedMilliseconds = cluster.world.milliseconds
        report.events = UInt64(cluster.world.eventCount)
        report.disturbances = disturbances
        report.recentNotes = recorder.recentNotes
        // Daemons add their counters when they exit.
        cluster.shutDown()
        report.coverage = recorder.coverage
        report.coverage.add("client.reads", statistics.reads)
        report.coverage.add("client.writes", statistics.writes)
        report.coverage.add("client.errors", statistics.errors)
        report.coverage.add("client.undecidedHistories", statistics.undecided)
        return report
    }

    // MARK: Phases

    private func start() throws {
        recorder.trace("phase: start, \(plan)")
        plan.environment.prepare(cluster, &random)
        workload.clockError = plan.environment.hasClockJumps ? nil : plan.environment.wallSkewMax
        workload.acknowledgesEarly = options.canary == .hastyAnswers
        cluster.replicaInvariants.didSeeVoterSnapshot = { [weak workload] isAwaited in
            workload?.recordVoterSnapshot(isAwaited: isAwaited)
        }
        cluster.replicaInvariants.canary = options.canary
        try cluster.start()
        recorder.trace("node ids: \(cluster.nodes.map { "\($0.name) is \($0.id)" })")
        if let name = workload.shardedDatabase {
            try cluster.admin(API.CreateTable(name: name, partitioning: "SLOT", virtualRanges: 4))
        }
        workload.start()
        try cluster.wait("the clients' tables") { workload.isReady }
        if options.restores {
            backupCheck = try BackupCheck(cluster, clockSkewMax: plan.environment.wallSkewMax)
        }
        try cluster.waitUntilSettled()
        if options.isFaulty {
            faultyMachine = try FaultyMachine(cluster, workload, seed: options.seed)
        }
        for disk in cluster.nodes.flatMap(\.disks) {
            disk.device.ignoresSyncs = options.canary == .lyingDisk
        }
    }

    private func startPublishing() throws {
        let isPlanned = plan.isFaultFree && options.kinds.allSatisfy(\.isWork)
        let clients = PubSubClients(cluster, usesPrograms: false, pause: .milliseconds(20))
        pubSub = clients
        if isPlanned { try cluster.wait("the subscriptions") { clients.areAllSubscribed } }
        clients.expectsNoInterruption = isPlanned
        clients.startPublishing()
    }

    private func disturb() throws {
        recorder.record("phase: disturbances")
        if plan.isFaultFree, options.kinds.allSatisfy(\.isWork) { workload.condition = .healthy }
        let restoreEnvironment = plan.environment.degrade(cluster, &random)
        let faults = FaultInjector(cluster, pauseMillisMax: plan.pauseMillisMax)
        if plan.environment.hasClockJumps { faults.startClockJumps(random.fork()) }
        if plan.upgrades { try cluster.admin(API.SetSetting(name: "upgrade.hold", value: "off")) }
        if options.handsOver { interruptHandovers() }
        defer { cluster.replicaInvariants.didApplyHandoverStep = nil }
        var schedule = random.fork()
        let end = cluster.world.now + .seconds(options.seconds)
        while cluster.world.now < end {
            let interval = 1 + schedule.below(plan.intervalMillisMax)
            try run(for: .milliseconds(interval), with: faults)
            backupCheck?.copyBackupIfItHasNewPages()
            // About every 5 s. Paused operations and drained nodes would block most further requests.
            if schedule.chance(interval, in: 5_000), plan.isFaultFree { operators.resumeAll() }
            if var due = faultyMachine?.draw(after: interval), options.kinds.contains(due.kind),
                disturbances < options.disturbancesMax
            {
                disturbances += 1
                workload.burst()
                disturb(due.kind, with: faults, &due.details)
            }
            // Drawn even if disabled, so that shrinking leaves the other disturbances unchanged.
            let kind = schedule.pick(Disturbance.ordinary)
            var details = schedule.fork()
            guard options.kinds.contains(kind), disturbances < options.disturbancesMax else {
                continue
            }
            disturbances += 1
            workload.burst()
            _ = try cluster.run(timeout: .milliseconds(100)) { !workload.isRampingUp }
            disturb(kind, with: faults, &details)
        }
        restoreEnvironment()
        // A low rate keeps copies open during the disturbances, but would make repairs take minutes.
        for node in cluster.nodes { node.host.reload(["copy.rate": "1GiB"]) }
        faultyMachine?.heal()
        try faults.heal()
    }

    /// A handover lasts milliseconds, so faults at random times would rarely meet one.
    private func interruptHandovers() {
        let kinds = options.kinds.filter { !$0.isWork || $0 == .cancel || $0 == .transfer }
        var random = random.fork()
        cluster.replicaInvariants.didApplyHandoverStep = { [unowned self] in
            guard random.chance(1, in: 12), let kind = random.any(of: kinds) else { return }
            dueInterruption = (kind, random.fork())
        }
    }

    private func disturb(
        _ kind: Disturbance, with faults: FaultInjector, _ details: inout SeededRandom
    ) {
        if kind.isWork {
            if operators.request(kind, &details) { recorder.count("work.\(kind)") }
        } else if let target = kind.isMachineFault
            ? faultyMachine?.inject(kind, &details) : faults.inject(kind, &details)
        {
            recorder.count("fault.\(kind)")
            recorder.record("\(kind): \(target)")
        }
    }

    /// Runs for `duration`, and injects the faults that `interruptHandovers` asks for meanwhile.
    private func run(for duration: Nanoseconds, with faults: FaultInjector) throws {
        guard options.handsOver else { return try cluster.run(for: duration) }
        let end = cluster.world.now + duration
        while cluster.world.now < end,
            try cluster.run(timeout: end - cluster.world.now, until: { dueInterruption != nil }),
            var due = dueInterruption.take()
        {
            guard disturbances < options.disturbancesMax else { continue }
            disturbances += 1
            recorder.count("handover.interruptions")
            disturb(due.kind, with: faults, &due.details)
        }
    }

    private func settle() throws {
        recorder.record("phase: settling")
        let convergence = Convergence(cluster)
        try waitForService {
            try faultyMachine?.records.resolveIfUndecidable()
            operators.resumeAll()
            faultyMachine?.records.releaseOutvoted(operators)
            guard operators.isIdle else {
                return convergence.unfinishedWork ?? "an admin call is pending"
            }
            if plan.upgrades,
                cluster.nodes.contains(where: { $0.formatVersions.finalized < .highest })
            {
                return "the format upgrade has not finished"
            }
            return convergence.unfinishedWork ?? convergence.pendingCleanup
                ?? convergence.misplacement
        }
        if plan.upgrades { workload.formatVersion = .highest }
    }

    /// Under light load, until every client has been served and `problem` is nil.
    private func waitForService(and problem: () throws -> String?) throws {
        workload.pace = .slow
        workload.resetProgress()
        let timeout = SimulatedCluster.settleTimeout + Convergence(cluster).graceForLostHints
        try cluster.waitUntilResolved(timeout: timeout) {
            try problem() ?? workload.unservedClient.map { "client \($0) is not served" }
        }
    }

    private func verifyData() throws {
        recorder.record("phase: final reads")
        workload.readEverything()
        try cluster.waitUntilResolved(timeout: SimulatedCluster.settleTimeout) {
            workload.isIdle ? nil : "some keys cannot be read"
        }
        workload.checkHistory()
        let isDrained = try cluster.run(timeout: .seconds(10)) {
            cluster.nodes.allSatisfy { $0.pendingRequests == 0 }
        }
        if !isDrained {
            let names = cluster.nodes.filter { $0.pendingRequests > 0 }.map(\.name)
            try cluster.fail(.service, "requests are never answered by \(names)")
        }
    }
}
