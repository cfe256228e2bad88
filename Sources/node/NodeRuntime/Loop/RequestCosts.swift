import KVBase
import Metrics
import NodeCore
import ShardCore
import TelemetryCore
import WireProtocol

/// Charges CPU time to requests: each pays its share of a frame and of a log entry, and its own evaluation if that is timed. A
/// charge must precede the response, after which the router reuses the token.
final class RequestCosts {
    /// The load of the groups and shards that are led here.
    @exclusivity(unchecked) var load: LoadMeter
    @exclusivity(unchecked) var tableLoads = TableLoads()
    var commandCosts = CommandCosts()
    var aborts = AbortedCommands()
    var transactionalTables = TransactionalTables()

    private let context: NodeContext
    private let replicas: GroupReplicas
    private let sessions: RouterSessions
    private let disks: [Disk]
    private let vitals: any VitalsSource
    @exclusivity(unchecked) private var timer: FrameTimer
    @exclusivity(unchecked) private var replication = ReplicationCost()
    private var untimed = UntimedWork()
    private var random: SeededRandom
    /// Whether CPU clocks are available. They are not in a simulation.
    private let hasClock: Bool
    /// Whether frames and log entries are charged. Otherwise plain reads and writes are only counted.
    @exclusivity(unchecked) private(set) var isMeasuring = false
    @exclusivity(unchecked) private var isTimingBatch = false
    @exclusivity(unchecked) private var batch = CostBatch()
    /// The time of all evaluations and the weight of all requests, from which the controller derives its price.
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
        hasClock = vitals.processTime > .zero
    }

    /// Records a request's nominal cost. Returns it for charging, or zero if the request's CPU time is measured
    /// instead.
    func count(_ weight: NodeTime, isQuorum: Bool = false) -> NodeTime {
        total += weight
        if isQuorum { replication.addQuorumRequest(weight: weight.weight) }
        return isMeasuring && !isQuorum ? NodeTime() : weight
    }

    /// Charges the time of a script, a collection command or a page of a list.
    func charge(_ time: Nanoseconds, to parts: [OwnedShard], group: GroupID, for waiter: Waiter) {
        guard time > .zero, let table = parts.first?.shard.table else { return }
        total += NodeTime(timed: time.count)
        timer.exclude(time)
        tableLoads.add(time: time, to: table)
        load.add(time: time, to: parts, group: group)
        guard context.formatVersion >= .measuredLoad else { return }
        // One report carries at most 2.1 s.
        var unreported = time
        while unreported > .zero {
            let part = min(unreported, .seconds(2))
            sessions.session(of: waiter)?.report(part, isExecution: true, for: waiter)
            unreported = unreported - part
        }
    }

    /// Has the request's router charge quotas for more than it has counted. Load accounting is not affected.
    func surcharge(requests: Int = 0, bytes: Int = 0, to table: TableID, for waiter: Waiter) {
        guard requests > 0 || bytes > 0, context.formatVersion >= .fairShares else { return }
        sessions.session(of: waiter)?.report(
            Surcharge(
                token: UInt32(truncatingIfNeeded: waiter.token), table: table, requests: requests,
                bytes: bytes))
    }

    // MARK: Frames

    /// The factor for the measured time of a batch of this size, or nil if it is not timed. Read lanes may call this.
    func scale(forBytes bytes: Int) -> UInt64? { isMeasuring ? timer.scale(forBytes: bytes) : nil }

    /// Runs `body`, which executes up to `bytes` of the session's requests, and charges them if it is sampled.
    @inline(__always) func measure<Failure>(
        _ session: RouterSession, bytes: Int, _ body: () throws(Failure) -> Void
    ) throws(Failure) {
        let preparation = session.takePreparation()
        guard let scale = scale(forBytes: bytes) else { return try body() }
        let start = timer.start()
        session.reserveCosts()
        // Without a response the frame would stay in the session, and make it look busy for good.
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

    /// Runs `body`, which reads ahead and returns the number of requests of each session. Helper threads do much of
    /// that work, so it is timed with the clock of the process.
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

    /// Gives a request a share of the batch that is being timed, if there is one.
    @inline(__always) func addToBatch(_ request: CostBatch.Request, operations: Int = 1, bytes: Int)
    {
        if isTimingBatch { batch.add(request, operations: operations, bytes: bytes) }
    }

    /// Charges what a lane has answered, before its responses are handed over.
    func charge(_ timing: ReadLane.Timing?, in session: RouterSession) {
        guard let timing else {
            _ = session.takePreparation()
            return
        }
        session.reserveCosts()
        charge(
            timing.batch, execution: timing.cpuTime, preparation: session.takePreparation(),
            sentBytes: session.lane.responses.count, scale: timing.scale, in: session)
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
        isMeasuring = hasClock && context.formatVersion >= .measuredLoad
        guard isMeasuring else { return }
        let metrics = context.metrics
        let otherWork =
            metrics.peerMessages.value &+ metrics.proposedOperations.value
            &+ metrics.appliedEntries.value
            &+ metrics.rangeReads.value
        timer.endTurn(otherWork: otherWork, now: context.now)
    }

    // MARK: Log entries

    /// Charges the writes that a group proposes for the work of all its replicas.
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

    /// Call once for each load report. Returns the untimed CPU time and the requests' nominal cost since the last call.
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
