import KVBase
import Metrics
import NodeCore
import ShardCore
import TelemetryCore
import WireProtocol

/// Attributes the node's CPU time to requests. Each request is charged a share of the time of its frame and its log
/// entry, plus its own evaluation if that is timed. A charge must be sent before the response, after which the router
/// reuses the request's token.
final class RequestCosts {
    /// The load of the groups and shards that are led here.
    @exclusivity(unchecked) var load: LoadMeter
    @exclusivity(unchecked) var tableLoads = TableLoads()
    var commandCosts = CommandCosts()
    var aborts = AbortedCommands()

    private let context: NodeContext
    private let replicas: GroupReplicas
    private let sessions: RouterSessions
    private let disks: [Disk]
    private let vitals: any VitalsSource
    @exclusivity(unchecked) private var timer: FrameTimer
    @exclusivity(unchecked) private var replication = ReplicationCost()
    private var untimed = UntimedWork()
    private var random: SeededRandom
    /// Whether the CPU time of request frames and log entries is charged to their requests. Without CPU clocks, as in a
    /// simulation, plain reads and writes are only counted.
    let isMeasuring: Bool
    @exclusivity(unchecked) private var isTimingBatch = false
    @exclusivity(unchecked) private var batch = CostBatch()
    /// The cumulative measured time of all timed evaluations, and the nominal cost (weight) of all requests. The
    /// controller derives the CPU time per unit of weight from them.
    @exclusivity(unchecked) private var total = NodeTime()
    /// The CPU time charged for request frames since the last `update`.
    private var frameTime = Nanoseconds.zero
    private var transferredBytes: UInt64 = 0
    /// The cumulative CPU time attributed to requests that are counted but not timed.
    private(set) var countedTime = Nanoseconds.zero

    init(
        _ context: NodeContext, replicas: GroupReplicas, sessions: RouterSessions, disks: [Disk],
        vitals: any VitalsSource, load: LoadMeter, seed: UInt64
    ) {
        (self.context, self.replicas, self.sessions) = (context, replicas, sessions)
        (self.disks, self.vitals, self.load) = (disks, vitals, load)
        timer = FrameTimer(seed: seed, clock: vitals.threadClock)
        random = SeededRandom(seed: ~seed)
        isMeasuring = vitals.processTime > .zero
    }

    /// Records a request's nominal cost. Returns it for charging, or zero if the request's CPU time is measured
    /// instead.
    func count(_ weight: NodeTime, isQuorum: Bool = false) -> NodeTime {
        total += weight
        if isQuorum { replication.addQuorumRequest(weight: weight.weight) }
        return isMeasuring && !isQuorum ? NodeTime() : weight
    }

    /// Charges the measured CPU time of a script, a collection command or a page of a list to the shards in `parts` and
    /// their table, and reports it to the request's router.
    func charge(_ time: Nanoseconds, to parts: [OwnedShard], group: GroupID, for waiter: Waiter) {
        guard time > .zero, let table = parts.first?.shard.table else { return }
        total += NodeTime(timed: time.count)
        timer.exclude(time)
        tableLoads.add(time: time, to: table)
        load.add(time: time, to: parts, group: group)
        // One report carries at most 2.1 s.
        var unreported = time
        while unreported > .zero {
            let part = min(unreported, .seconds(2))
            sessions.session(of: waiter)?.report(part, isExecution: true, for: waiter)
            unreported = unreported - part
        }
    }

    /// Tells the request's router to charge additional `requests` and `bytes` against quotas, beyond what the router
    /// has counted itself. Load accounting is not affected.
    func surcharge(requests: Int = 0, bytes: Int = 0, to table: TableID, for waiter: Waiter) {
        guard requests > 0 || bytes > 0 else { return }
        sessions.session(of: waiter)?.report(
            Surcharge(
                token: UInt32(truncatingIfNeeded: waiter.token), table: table, requests: requests,
                bytes: bytes))
    }

    // MARK: Frames

    /// Returns the factor that extrapolates the measured time of a batch of `bytes` request bytes to the batches that
    /// are not sampled, or nil if the batch is not to be timed. A `ReadLane` may call this from any thread.
    func scale(forBytes bytes: Int) -> UInt64? { isMeasuring ? timer.scale(forBytes: bytes) : nil }

    /// Runs `body`, which executes up to `bytes` of the session's requests. If this batch is sampled, its CPU time is
    /// measured and charged to those requests.
    @inline(__always) func measure<Failure>(
        _ session: RouterSession, bytes: Int, _ body: () throws(Failure) -> Void
    ) throws(Failure) {
        let preparation = session.takePreparation()
        guard let scale = scale(forBytes: bytes) else { return try body() }
        let start = timer.start()
        session.reserveCosts()
        // Flush even if no response follows. Otherwise the cost frame would stay in the session, and make it look busy
        // for good.
        sessions.scheduleFlush(of: session)
        let outputBefore = session.outputBytes
        isTimingBatch = true
        defer {
            isTimingBatch = false
            let execution = timer.elapsed(since: start)
            charge(
                batch, execution: execution, preparation: preparation,
                sentBytes: session.outputBytes - outputBefore, scale: scale, in: session)
            batch.removeAll()
        }
        try body()
    }

    /// Runs `body`, which reads ahead for `sessions` and returns the number of requests covered in each, and returns
    /// those numbers. The CPU time is divided among the sessions in proportion. It is measured for the whole process,
    /// because helper threads do much of the work.
    func measureReadAhead(for sessions: [RouterSession], _ body: () -> [Int]) -> [Int] {
        guard isMeasuring else { return body() }
        let start = vitals.processTime
        let counts = body()
        let (time, requests) = (vitals.processTime - start, UInt64(counts.reduce(0, +)))
        for (session, count) in zip(sessions, counts) where count > 0 {
            session.didReadAhead(for: Nanoseconds(time.count.share(UInt64(count), of: requests)))
        }
        return counts
    }

    /// Adds a request to the batch that `measure` is timing, so that it is charged a share of the time. Does nothing if
    /// no batch is being timed.
    @inline(__always) func addToBatch(_ request: CostBatch.Request, operations: Int = 1, bytes: Int)
    {
        if isTimingBatch { batch.add(request, operations: operations, bytes: bytes) }
    }

    /// Charges the reads that the session's `ReadLane` has answered. Call it before their responses are passed on.
    func charge(_ outcome: ReadLane.Outcome, in session: RouterSession) {
        guard let timing = outcome.timing else {
            _ = session.takePreparation()
            return
        }
        session.reserveCosts()
        charge(
            timing.batch, execution: timing.cpuTime, preparation: session.takePreparation(),
            sentBytes: outcome.groups.reduce(0) { $0 + $1.responseBytes }, scale: timing.scale,
            in: session)
    }

    private func charge(
        _ batch: CostBatch, execution: Nanoseconds, preparation: RouterSession.Preparation,
        sentBytes: Int, scale: UInt64,
        in session: RouterSession
    ) {
        let cost = timer.finish(
            execution: execution + preparation.readAhead, frames: preparation.frames,
            sentBytes: sentBytes)
        let time = Nanoseconds(cost.count * scale)
        var charges: [(waiter: Waiter, time: Nanoseconds)] = []
        batch.divide(ReplicaTimes(leader: time), using: &random) { request, share in
            record(share, for: request)
            if request.waiter.slot == session.slot { charges.append((request.waiter, share.total)) }
        }
        session.fillReservedCosts(charges)
        frameTime = frameTime + time
        if !batch.isEmpty { commandCosts.add(time, for: .requests) }
    }

    func endTurn() {
        guard isMeasuring else { return }
        let metrics = context.metrics
        let otherWork =
            metrics.peerMessages.value &+ metrics.proposedOperations.value
            &+ metrics.appliedEntries.value
            &+ metrics.rangeReads.value
        timer.endTurn(otherWork: otherWork, now: context.now)
    }

    // MARK: Log entries

    /// Estimates the CPU time that all replicas of a group spend on the proposed `entries`, and charges it to the
    /// requests in `batch`.
    func charge(_ batch: CostBatch, entries: [Bytes], writes: Int, followers: Int) {
        guard !batch.isEmpty else { return }
        let time = replication.propose(
            entries: entries.count, writes: writes, bytes: entries.reduce(0) { $0 + $1.count },
            followers: followers)
        batch.divide(time, using: &random) { request, share in
            record(share, for: request)
            // The report waits for the response, so that it takes no system call of its own.
            sessions[request.waiter]?.report(share.total, for: request.waiter)
        }
        commandCosts.add(time.total, for: .replication)
    }

    func didApply(writes: Int, bytes: Int, isQuorum: Bool) {
        replication.apply(writes: writes, bytes: bytes, isQuorum: isQuorum)
    }

    /// Updates the estimated cost of replication. Returns the CPU time that no timed evaluation accounts for, and the
    /// requests' nominal cost, both in nanoseconds since the last call. Call it once for each load report.
    func update() -> (cpuTime: UInt64, weight: UInt64) {
        let reading = UntimedWork.Reading(
            cpuTime: vitals.processTime, requests: total,
            appliedEntries: context.metrics.appliedEntries.value)
        let work = untimed.advance(reading, now: context.now)
        let transferred = disks.reduce(UInt64(0)) { $0 &+ $1.scheduler.transferredBytes }
        let quorumTime = replication.update(
            untimed: Nanoseconds(work.cpuTime), frames: frameTime,
            isCopying: transferred != transferredBytes, now: context.now)
        countedTime = countedTime + (isMeasuring ? quorumTime : Nanoseconds(work.cpuTime))
        (frameTime, transferredBytes) = (.zero, transferred)
        return work
    }

    private func record(_ time: ReplicaTimes, for request: CostBatch.Request) {
        tableLoads.add(time: time.total, to: request.table)
        guard replicas[request.group]?.isLeader == true else { return }
        load.add(time, to: request.shard, group: request.group)
    }
}
