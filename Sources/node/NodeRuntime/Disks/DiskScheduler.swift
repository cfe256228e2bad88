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
    private var budget: IOBudget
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
    init(scrubLimit: UInt64, grantBytesMax: Int = .max, metrics: BackgroundIOMetrics.OfDisk) {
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
    /// granted at once. `cost`, if given, is charged instead of `bytes`. `peer` is the load at the other end of a copy.
    func charge(
        _ kind: IOClass, bytes: Int, records: Int = 0, cost: Int? = nil, peer: PeerLoad? = nil
    ) {
        budget.charge(
            kind, bytes: cost ?? bytes, records: records, peer: peer, now: EventLoop.monotonicNow())
        metrics.bytes[kind.rawValue].increment(by: UInt64(max(0, bytes)))
        scheduleDispatch()
    }

    /// The bytes copied for repairs and shard moves since the process started.
    var copiedBytes: UInt64 {
        metrics.bytes[IOClass.repair.rawValue].value &+ metrics.bytes[IOClass.move.rawValue].value
    }

    /// The bytes of copies that this disk has received or served, since the start.
    var transferredBytes: UInt64 { copiedBytes &+ metrics.servedBytes.value }

    /// Records the client latency (strain) at the other end of a copy, for protocols that report it apart from the
    /// data.
    func observe(peerStrain: UInt32) {
        budget.observe(peerStrain: peerStrain, now: EventLoop.monotonicNow())
    }

    /// Records bytes read for a copy that its receiver paces.
    func didServe(bytes: Int) {
        budget.didServe(bytes: bytes)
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
    var yieldsToClients: Bool { budget.yieldsToClients }
    func isThrottled(_ kind: IOClass) -> Bool { budget.isThrottled(kind) }
    func servedBytesMax(_ kind: IOClass) -> Int { budget.servedBytesMax(kind) }
    var load: PeerLoad { budget.load }

    // MARK: The node

    var disturbsClients: Bool { budget.disturbsClients }

    /// Applies the setting `copy.rate`, in bytes per second.
    func setLimit(_ limit: UInt64) {
        budget.setLimit(limit)
        scheduleDispatch()
    }

    func observe(expiringWrites: SweepWork) { budget.observe(expiringWrites: expiringWrites) }

    /// Updates the rates from the clients' `strain` (p99 in percent of its bound). Call it every `LatencyWindow.slice`.
    func advance(strain: UInt32) {
        budget.advance(strain: strain, now: EventLoop.monotonicNow())
        for kind in IOClass.allCases {
            metrics.rates[kind.rawValue].set(Int64(budget.rate(of: kind)))
        }
    }

    // MARK: Dispatch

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
            body(grant.limited(to: grantBytesMax))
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
