import Cryptography
import EventLoop
import Glibc
import KVBase
import RESP

/// The counters and histograms of a benchmark run.
struct BenchCounters {
    var answered = 0
    /// The number of error replies.
    var refused = 0
    /// The number of reads that found no record.
    var absent = 0
    var latency = LogLinearHistogram()
    /// The part of the latency that requests spent waiting to be sent. It is measured only with a
    /// target rate.
    var queueing = LogLinearHistogram()
    var stalls: StallMeter
    /// The results over time, which are kept only for --plot.
    var timeline: Timeline?
    /// Failure counts by kind. The kind is the first word of the error reply, or:
    /// - `unreplicated`: too few replicas acknowledged a write.
    /// - `closed`: the request's connection broke.
    /// - `unanswered`: the request was still waiting at the end of the run.
    /// - `malformed`: a reply was invalid or unexpected.
    var errors: [String: Int] = [:]
}

/// A benchmark run, which drives all connections on one event loop. The loop does not retain it, so
/// its owner must.
final class BenchRun {
    let options: BenchOptions
    let loop: EventLoop
    private let encoder: RequestEncoder
    private let mix: BenchOptions.Mix
    /// The encoded command that each connection sends first, such as AUTH.
    let greeting: Bytes
    /// The TLS configuration; nil for plaintext.
    let tls: TLSContext?
    private var keys: KeyChooser
    private var added: AddedKeys
    /// The failed requests, which are retried before new ones. There are never more than can be in
    /// flight.
    private var failed: [BenchRequest] = []
    private var tableSetup: TableSetup?
    private var lanes: [BenchLane] = []
    /// The index of the connection that gets the next request of a run with a target rate.
    private var turn = 0
    private var sent = 0
    /// An accumulator that interleaves the workload's two operations evenly. Each new request adds `mix.share`; when
    /// the sum reaches 1, it drops by 1 and that request uses `mix.main`.
    private var mainDue = 0.0
    private var startedAt: Instant
    private var hasConnected = false
    private var settledLanes = 0
    /// When all connections were ready, which is when the measurement began.
    private var openedAt: Instant?
    private var isEnding = false
    private var shownAnswered = 0

    private(set) var counters: BenchCounters
    /// Why the run ended early; nil if it did not.
    private(set) var cutOff: String?
    /// The duration of the run in seconds; 0 while it is running.
    private(set) var seconds = 0.0
    var isOver: Bool { seconds > 0 }

    init(_ options: BenchOptions, loop: EventLoop) throws(DatabaseError) {
        self.options = options
        self.loop = loop
        encoder = RequestEncoder(options)
        mix = options.mix
        var greeting: Bytes = []
        if let command = options.security.greeting {
            CommandEncoder.append(command, to: &greeting)
        }
        self.greeting = greeting
        tls = try options.security.context(host: options.host)
        keys = KeyChooser(
            options.keys, hot: options.hotPart, records: options.records, seed: options.seed)
        added = AddedKeys(records: options.records)
        counters = BenchCounters(stalls: StallMeter(keys: options.records))
        if options.plot != nil { counters.timeline = Timeline() }
        startedAt = loop.now
    }

    /// Installs the signal handlers, creates the table if the workload writes to one, and opens the connections. The
    /// caller must then run the event loop, which is stopped when the benchmark ends.
    func start() {
        loop.onSignal(SIGINT) { [unowned self] in end(cutOff: "interrupted") }
        loop.onSignal(SIGTERM) { [unowned self] in end(cutOff: "interrupted") }
        loop.onSignal(SIGALRM) { [unowned self] in sendDue() }
        guard options.dialect == .hset, mix.main.isChange || mix.other.isChange else {
            return connect()
        }
        tableSetup = TableSetup(self)
        tableSetup?.start()
    }

    func didSetUpTable(problem: String?) {
        guard let problem else { return connect() }
        end(cutOff: "cannot find or create the table '\(options.table)': \(problem)")
    }

    private func connect() {
        for _ in 0..<options.connections { lanes.append(BenchLane(self)) }
        for lane in lanes { lane.connect() }
        loop.schedule(after: Self.serverTimeout) { [unowned self] in open() }
    }

    /// How long to wait for a server that does not answer, before and after the run.
    static let serverTimeout = Nanoseconds.seconds(10)

    /// Begins the measurement and sends the first requests. It is called once all connections are ready or have failed,
    /// or after `serverTimeout`, so that the milliseconds of handshakes and authentication do not count against a short
    /// run.
    private func open() {
        guard openedAt == nil, !isOver else { return }
        startedAt = loop.now
        openedAt = startedAt
        counters.stalls.asked(at: startedAt)
        if let duration = options.duration {
            loop.schedule(after: Nanoseconds(duration)) { [unowned self] in drain() }
        }
        if isatty(2) == 1 {
            let second = Nanoseconds.seconds(1)
            loop.schedule(after: second, repeating: second) { [unowned self] in showProgress() }
        }
        guard options.rate == nil else { return sendDue() }
        for lane in lanes { lane.fill() }
    }

    // MARK: Calls from connections

    /// Returns the next request to send, and counts it as sent. Failed requests are retried before new ones are
    /// created. Returns nil if no request is due at `now`.
    func nextRequest(at now: Instant) -> BenchRequest? {
        guard let due = nextDue(at: now) else { return nil }
        sent += 1
        var request = failed.popLast() ?? makeRequest()
        request.isWriting = request.operation.isChange && request.operation != .modify
        request.askedAt = due
        if options.rate != nil { counters.queueing.record((now - due).count) }
        return request
    }

    /// Appends the Redis command for `request` to `bytes`: for a read-modify-write, the read or the write that is next.
    func encode(_ request: BenchRequest, to bytes: inout Bytes) {
        if request.isWriting {
            encoder.appendWrite(request, to: &bytes)
        } else if request.operation == .list {
            let limit = options.workload == .list ? 100 : 1 + keys.below(100)
            encoder.appendList(request, limit: limit, to: &bytes)
        } else {
            encoder.appendRead(request, to: &bytes)
        }
    }

    private func makeRequest() -> BenchRequest {
        mainDue += mix.share
        // Sums of shares such as 0.95 miss the whole number by a little.
        let isMain = mainDue > 1 - 1e-6
        if isMain { mainDue -= 1 }
        var request = BenchRequest(operation: isMain ? mix.main : mix.other)
        request.key = chooseKey(for: request.operation)
        for _ in 1..<options.batch { request.otherKeys.append(chooseKey(for: request.operation)) }
        return request
    }

    private func chooseKey(for operation: BenchOperation) -> UInt64 {
        if operation == .insert { return added.take() }
        return options.workload == .ycsbD ? keys.chooseNewest(of: added.end) : keys.choose()
    }

    func laneDidConnect() { hasConnected = true }

    func laneDidSettle() {
        settledLanes += 1
        if settledLanes == lanes.count { open() }
    }

    /// Handles the reply to the initial AUTH or PING, and ends the run if the password is refused. The `ERR` of a
    /// server that needs no password is ignored.
    func didGreet(_ reply: ReplyScanner.Reply) {
        if case .error(let line) = reply, options.security.password != nil, !line.hasPrefix("ERR") {
            end(cutOff: "the server refuses the password in REDISCLI_AUTH")
        }
    }

    /// Counts requested records that do not exist.
    func didMiss(_ count: Int) { counters.absent += count }

    func didReceiveMalformedReply() { counters.errors["malformed", default: 0] += 1 }

    func didAnswer(_ reply: ReplyScanner.Reply, _ request: BenchRequest, now: Instant) {
        counters.answered += 1
        let latency = now - request.askedAt
        counters.latency.record(latency.count)
        counters.timeline?.record(latency, at: now - startedAt, isError: reply.isError)
        if case .error(let line) = reply {
            counters.refused += 1
            counters.errors[String(line.prefix { $0 != " " }), default: 0] += 1
            didFail(request)
            if line.contains("unknown command") {
                end(cutOff: "the server does not support a command of this workload: \(line)")
            }
            return
        }
        request.forEachKey { key in
            counters.stalls.served(key, askedAt: request.askedAt, now: now)
            if request.operation == .insert { added.wasAdded(key) }
        }
    }

    func laneDidClose(inFlight: [BenchRequest], reason: DatabaseError?) {
        if !inFlight.isEmpty { counters.errors["closed", default: 0] += inFlight.count }
        for request in inFlight { didFail(request) }
        // A server rejects a client certificate only after the client has finished its handshake.
        if !hasConnected || [.unauthenticated, .malformed].contains(reason?.code) {
            end(cutOff: reason?.message ?? "cannot connect")
        }
    }

    /// Queues a failed request to be sent again, as a client would.
    private func didFail(_ request: BenchRequest) {
        recordStall(request)
        failed.append(request)
    }

    private func recordStall(_ request: BenchRequest) {
        request.forEachKey { counters.stalls.failed($0, askedAt: request.askedAt) }
    }

    /// Ends the run if no requests remain to be sent and none is in flight.
    func endIfDone() {
        let noMore =
            options.rate == nil ? isEnding || !hasMore : openedAt != nil && dueTime == nil
        if noMore, lanes.allSatisfy({ $0.inFlight == 0 }) { end(cutOff: nil) }
    }

    // MARK: When requests are due

    /// Returns the time at which the next request became due, or nil if none is due. Without a target rate, that is
    /// `now` for as long as the run has requests to send.
    private func nextDue(at now: Instant) -> Instant? {
        if options.rate != nil { return dueTime.flatMap { $0 <= now ? $0 : nil } }
        return openedAt == nil || isEnding || !hasMore ? nil : now
    }

    private var hasMore: Bool { options.requests.map { sent < $0 } ?? true }

    /// With a target rate, the time at which the next request is due. Nil without a target rate, before the measurement
    /// begins, and once no requests remain.
    private var dueTime: Instant? {
        guard let openedAt, let rate = options.rate, hasMore, !isOver else { return nil }
        let due = UInt64(Double(sent) * 1e9 / Double(rate))
        return due < options.duration ?? .max ? openedAt + Nanoseconds(due) : nil
    }

    /// With a target rate, sends the requests that are due, round-robin over the connections, and sets a timer for the
    /// next request.
    private func sendDue() {
        var full = 0
        while full < lanes.count, nextDue(at: loop.now) != nil {
            full = lanes[turn].fill(most: 1) ? 0 : full + 1
            turn = turn + 1 == lanes.count ? 0 : turn + 1
        }
        guard let dueTime else { return }
        // While all pipelines are full, arriving replies trigger the requests that are due.
        let isFull = full == lanes.count
        setAlarm(isFull ? .milliseconds(1) : max(Self.alarmLeast, dueTime - loop.now))
    }

    /// The shortest delay of the timer that paces requests, which is about one iteration of the event loop.
    private static let alarmLeast = Nanoseconds.microseconds(20)

    /// Schedules SIGALRM after `time` (at most 999 ms), or cancels it for zero. The event loop's own timers have
    /// millisecond resolution, which would add to the measured latency.
    private func setAlarm(_ time: Nanoseconds) {
        let micros = Int(min(time, .milliseconds(999)).count / 1_000)
        var timer = itimerval()
        timer.it_value.tv_usec = micros
        setitimer(__itimer_which_t(ITIMER_REAL.rawValue), &timer, nil)
    }

    // MARK: Ending

    private func drain() {
        isEnding = true
        endIfDone()
        // A server that does not answer must not keep the run from ending.
        loop.schedule(after: Self.serverTimeout) { [unowned self] in
            let now = loop.now
            let waiting = lanes.flatMap(\.waiting)
            for request in waiting { recordStall(request) }
            var missing = waiting.count
            if options.rate != nil {
                for request in waiting { counters.latency.record((now - request.askedAt).count) }
                // Requests that were due but never sent count as unanswered too.
                while let due = nextDue(at: now) {
                    missing += 1
                    sent += 1
                    counters.latency.record((now - due).count)
                }
            }
            counters.errors["unanswered", default: 0] += missing
            // WAIT blocks forever in Redis if there are too few replicas.
            let hint = options.replicas == 0 ? "" : ": are there \(options.replicas) replicas?"
            end(cutOff: "\(missing) requests were never answered\(hint)")
        }
    }

    private func end(cutOff reason: String?) {
        guard !isOver else { return }
        cutOff = reason
        seconds = max(1e-9, Double((loop.now - startedAt).count) / 1e9)
        counters.stalls.finish(now: loop.now)
        if isatty(2) == 1 { BenchProgram.say("\r\u{1B}[K", end: "") }
        isEnding = true
        if options.rate != nil { setAlarm(.zero) }
        loop.stop()
    }

    private func showProgress() {
        let rate = counters.answered - shownAnswered
        shownAnswered = counters.answered
        let elapsed = (loop.now - startedAt).count / 1_000_000_000
        let errors = counters.errors.values.reduce(0, +)
        BenchProgram.say(
            "\r\u{1B}[K\(elapsed) s: \(counters.answered) answered, \(rate)/s, \(errors) errors",
            end: "")
    }
}
