import EventLoop
import KVBase
import Metrics
import NodeCore

/// A request for an I/O grant that waits in a `DiskScheduler`'s queue. Dropping the reference does not cancel it.
final class IORequest {
    fileprivate var body: ((IOGrant) -> Void)?

    fileprivate init(_ body: @escaping (IOGrant) -> Void) { self.body = body }

    /// Whether the request is neither granted nor cancelled.
    var isWaiting: Bool { body != nil }

    /// Releases the callback without calling it. Idempotent.
    func cancel() { body = nil }
}

/// Grants a disk's background work according to its `IOBudget`, in order of arrival within each class. Owned by the event loop.
final class DiskScheduler {
    /// The largest grant while workers have limited time, so that one step does not use up a CPU quota's period.
    private static let limitedGrantBytes = 1 << 20

    private var budget: IOBudget
    private let workers: WorkerBudget
    private var diskTime = BackgroundDiskTime()
    private let grantBytesMax: Int
    /// The waiting requests, indexed by `IOClass`.
    private var queues = IOClass.allCases.map { _ in ArraySlice<IORequest>() }
    private let metrics: BackgroundIOMetrics.OfDisk
    private weak var loop: EventLoop?
    private var dispatchNextTurn: () -> Void = {}
    private var timer: LoopTimer?
    /// When `dispatch` runs next.
    private var wakeAt = Instant.distantFuture

    /// Creates a scheduler. `scrubLimit` is the setting `scrub.rate`, in bytes per second, and `grantBytesMax` caps the
    /// size of each grant.
    init(
        scrubLimit: UInt64, grantBytesMax: Int = .max, workers: WorkerBudget,
        metrics: BackgroundIOMetrics.OfDisk
    ) {
        self.workers = workers
        self.grantBytesMax = grantBytesMax
        budget = IOBudget(scrubLimit: scrubLimit)
        self.metrics = metrics
    }

    func attach(_ loop: EventLoop) {
        self.loop = loop
        // Unlike a timer without delay, a mailbox lets the loop serve clients between two steps.
        let mailbox = loop.makeMailbox(capacity: 16) { [weak self] (_: [Bool]) in
            self?.dispatch()
        }
        dispatchNextTurn = { _ = mailbox.post(true) }
        scheduleDispatch()
    }

    /// Cancels all requests: their callbacks may hold views of an engine that is about to close.
    func close() {
        loop = nil
        // The loop is about to wait for the workers.
        workers.liftLimits()
        for request in Array(queues.joined()) { request.cancel() }
    }

    // MARK: Work

    /// Queues a request for background I/O of class `kind`. `body` is called with the grant on the loop once the budget
    /// allows it, never within this call.
    @discardableResult
    func request(_ kind: IOClass, _ body: @escaping (IOGrant) -> Void) -> IORequest {
        let request = IORequest(body)
        queues[kind.rawValue].append(request)
        scheduleDispatch()
        return request
    }

    /// Charges the class `kind` for the bytes that a granted step used. After a charge of zero, the next request can be
    /// granted at once. `cost`, if given, is charged instead of `bytes`. `peer` is the other end of a copy.
    func charge(
        _ kind: IOClass, bytes: Int, cost: Int? = nil, peer: PeerLimit? = nil,
        step: IOStep = .budgeted
    ) {
        budget.charge(
            kind, bytes: cost ?? bytes, peer: peer, step: step, now: EventLoop.monotonicNow())
        metrics.bytes[kind.rawValue].increment(by: UInt64(max(0, bytes)))
        scheduleDispatch()
    }

    /// The bytes copied for repairs and shard moves since the process started.
    var copiedBytes: UInt64 {
        metrics.bytes[IOClass.repair.rawValue].value &+ metrics.bytes[IOClass.move.rawValue].value
    }

    /// The bytes of copies that this disk has received or served, since the start.
    var transferredBytes: UInt64 { copiedBytes &+ metrics.servedBytes.value }

    /// Records bytes read for a copy that its receiver paces.
    func didServe(bytes: Int) {
        metrics.servedBytes.increment(by: UInt64(max(0, bytes)))
    }

    /// Records log entries read for a follower, which count as repair and need no grant.
    func didCatchUp(bytes: Int) {
        budget.didCatchUp(bytes: bytes)
        metrics.bytes[IOClass.repair.rawValue].increment(by: UInt64(bytes))
    }

    /// Whether a request would be granted at once, so that a small step may skip the queue. It must still be charged.
    func isReady(_ kind: IOClass) -> Bool {
        queues[kind.rawValue].isEmpty && budget.readyAt(kind) <= EventLoop.monotonicNow()
    }

    /// The class's current rate in bytes per second, which is above zero.
    func rate(of kind: IOClass) -> UInt64 { budget.rate(of: kind) }
    /// The size of a step of the class that runs on the event loop.
    func chunkBytes(of kind: IOClass) -> Int {
        IOGrant(rate: budget.rate(of: kind, step: .onLoop)).chunkBytes
    }
    func isThrottled(_ kind: IOClass) -> Bool { budget.isThrottled(kind) }
    func servedBytesMax(_ kind: IOClass) -> Int { budget.servedBytesMax(kind) }
    var limit: PeerLimit { PeerLimit(budget.copyRate) }

    // MARK: The node

    var hasClients: Bool { budget.pressure != .none }

    /// Applies the setting `copy.rate`, in bytes per second.
    func setLimit(_ limit: UInt64) {
        budget.setLimit(limit)
        scheduleDispatch()
    }

    func observe(expiringWrites: SweepWork) { budget.observe(expiringWrites: expiringWrites) }

    /// Adapts the disk's limits to the last interval of `length`, in which log writes took `logLatency` on average.
    func advance(length: Nanoseconds, logLatency: Nanoseconds, hasClients: Bool) {
        diskTime.advance(
            length: length, busy: workers.disk?.takeUsed() ?? .zero, logLatency: logLatency,
            hasClients: hasClients)
        workers.disk?.setLimit(diskTime.limit)
        metrics.timeLimit.set(Int64(clamping: diskTime.limit ?? 0))
        budget.advance(
            IOBudget.Pressure(hasClients: hasClients, timeLimit: workers.lowestLimit),
            now: EventLoop.monotonicNow())
        for kind in IOClass.allCases {
            metrics.rates[kind.rawValue].set(Int64(budget.rate(of: kind)))
        }
    }

    // MARK: Dispatch

    /// Cuts a grant to the size that one step may have now.
    func limited(_ grant: IOGrant) -> IOGrant {
        let isScarce = budget.pressure.isScarce
        return grant.limited(
            to: isScarce ? min(grantBytesMax, Self.limitedGrantBytes) : grantBytesMax)
    }

    /// Grants at most one request of each class, so that a long queue does not hold the loop.
    private func dispatch() {
        wakeAt = .origin
        for kind in IOClass.allCases {
            let index = kind.rawValue
            while queues[index].first?.isWaiting == false { queues[index].removeFirst() }
            guard let body = queues[index].first?.body,
                let grant = budget.grant(kind, now: EventLoop.monotonicNow())
            else { continue }
            queues[index].removeFirst().cancel()
            body(limited(grant))
        }
        wakeAt = .distantFuture
        scheduleDispatch()
    }

    private func scheduleDispatch() {
        var due = Instant.distantFuture
        for kind in IOClass.allCases where !queues[kind.rawValue].isEmpty {
            due = min(due, budget.readyAt(kind))
        }
        guard due < wakeAt, let loop else { return }
        timer?.cancel()
        let delay = due - loop.now
        guard delay > .zero else {
            (timer, wakeAt) = (nil, .origin)
            return dispatchNextTurn()
        }
        wakeAt = due
        timer = loop.schedule(after: delay) { [weak self] in self?.dispatch() }
    }
}
