import Daemon
import KVBase
import LeaderCommands
import Metrics
import Synchronization
import Threads

/// Holds the resources that all leaders of a node share to evaluate programs: the event loop's Lua interpreter and time
/// shares, the program limits, and the worker threads for programs that exceed their budget on the loop.
final class ProgramWorkers {
    /// A program's request for a worker thread and its memory, and once granted their reservation. It lasts until
    /// `release`.
    final class Ticket {
        fileprivate let request: WorkerSchedule.Request
        fileprivate let notify: () -> Void
        fileprivate var evaluation: WorkerEvaluation?
        fileprivate var isReleased = false
        /// How long the ticket's evaluation occupied a thread; zero until it has ended.
        fileprivate var time = Nanoseconds.zero
        fileprivate(set) var isGranted = false
        fileprivate(set) var outcome: WorkerEvaluation.Outcome?

        fileprivate init(_ request: WorkerSchedule.Request, notify: @escaping () -> Void) {
            (self.request, self.notify) = (request, notify)
        }

        var hasStarted: Bool { evaluation != nil || outcome != nil }

        func kill() { evaluation?.kill() }

        func dropEffects() {
            guard var attempt = try? outcome?.attempt.get() else { return }
            attempt.output?.effects = []
            outcome?.attempt = .success(attempt)
        }
    }

    /// A value that other threads use too.
    private final class Shared<Value: Sendable>: Sendable {
        let value: Mutex<Value>

        init(_ value: Value) { self.value = Mutex(value) }
    }

    /// The interpreter of the event loop, which is created for the first program.
    private(set) lazy var engine = LuaEngine()
    let loopThread = LoopThread()
    @exclusivity(unchecked) var shares = TimeShares()

    private let context: NodeContext
    private let threadClock: @Sendable () -> Nanoseconds
    private let memory: NodeMemory
    private let budget: WorkerBudget
    @exclusivity(unchecked) private(set) var limits = ProgramLimits.standard
    private var controllerTerm = Term.none
    private var tickets: [UInt64: Ticket] = [:]
    private var lastID: UInt64 = 0
    private var threads: [WorkerThread] = []
    private var idleThreads: [WorkerThread] = []
    private var cleaner: WorkerThread?

    init(_ context: NodeContext, vitals: any VitalsSource, budget: WorkerBudget) {
        (self.context, threadClock, self.budget) = (context, vitals.threadClock, budget)
        memory = context.memory
        configure(nil, term: .none)
    }

    /// Adopts the cluster's program limits, or the defaults if `limits` is nil. Ignores them if a controller with a
    /// term above `term` was already heard.
    func configure(_ limits: ProgramLimits?, term: Term) {
        guard term >= controllerTerm else { return }
        var capped = limits ?? .standard
        capped.memoryBytes = min(capped.memoryBytes, memory.programBytesMax)
        (self.limits, controllerTerm) = (capped, term)
        memory.withWorkers { $0.largeBytes = capped.memoryBytes }
        dispatch()
    }

    // MARK: Tickets

    /// Queues a request for a worker thread, and returns its ticket. `notify` is called when the ticket is granted, and
    /// again when it has an outcome.
    func request(for flow: ProgramFlow, isLarge: Bool, notify: @escaping () -> Void) -> Ticket {
        lastID += 1
        let request = WorkerSchedule.Request(id: lastID, flow: flow, isLarge: isLarge)
        let ticket = Ticket(request, notify: notify)
        tickets[request.id] = ticket
        memory.withWorkers { $0.add(request) }
        dispatch()
        return ticket
    }

    /// Starts to evaluate `program` on a worker thread, for a granted ticket. Throws if the engine view or the thread
    /// cannot be created.
    func start(
        _ ticket: Ticket, _ program: Program,
        makeView: (ProgramBudget) throws(DatabaseError) -> ShardView
    ) throws(DatabaseError) {
        if idleThreads.isEmpty {
            threads.append(try budget.makeThread(name: "program-\(threads.count)"))
            idleThreads.append(threads.last!)
        }
        let (id, limits) = (ticket.request.id, limits)
        var share = limits
        if !ticket.request.isLarge { share.memoryBytes = WorkerSchedule.smallBytes }
        let evaluation = try WorkerEvaluation(
            program, threadClock: threadClock,
            enlarge: { [memory] in memory.withWorkers { $0.enlarge(id) } },
            makeView: { (thread) throws(DatabaseError) in
                try makeView(ProgramBudget(limits, share: share, on: thread))
            })
        ticket.evaluation = evaluation
        context.metrics.longPrograms.increment()
        let (thread, began) = (idleThreads.removeLast(), context.now)
        context.jobs.run(on: thread) {
            evaluation.evaluate()
        } then: { [unowned self] in
            idleThreads.append(thread)
            ticket.time = context.now - began
            ticket.outcome = ticket.evaluation.take()?.takeOutcome()
            if ticket.isReleased { release(ticket) } else { ticket.notify() }
        }
    }

    /// Gives up a ticket's worker or its place in the queue. A running evaluation is cancelled, and its thread becomes
    /// free a little later.
    func release(_ ticket: Ticket) {
        ticket.isReleased = true
        if let evaluation = ticket.evaluation { return evaluation.cancel() }
        discardOutcome(of: ticket)
        let (request, time) = (ticket.request, ticket.time)
        tickets[request.id] = nil
        if memory.withWorkers({ $0.isLarge(request.id) }) { MemoryWatch.process.trimSoon() }
        memory.withWorkers { $0.remove(request.id, of: request.flow, after: time) }
        if ticket.isGranted { dispatch() }
    }

    /// Drops the ticket's outcome. Freeing many effects, replies or keys takes long, so another thread does it.
    func discardOutcome(of ticket: Ticket) {
        let shared = Shared(ticket.outcome.take())
        let isLarge = shared.value.withLock { outcome in
            guard let attempt = try? outcome?.attempt.get() else { return false }
            return attempt.summary != nil || attempt.misses.keys.count > ProgramSummary.threshold
        }
        guard isLarge else { return }
        cleaner = cleaner ?? (try? budget.makeThread(name: "program-free"))
        cleaner?.submit { shared.value.withLock { $0 = nil } }
    }

    /// Grants the tickets that can start. Call it regularly while programs wait, since claims on the memory end silently.
    func dispatch() {
        while let id = memory.withWorkers({ $0.grant() }), let ticket = tickets[id] {
            ticket.isGranted = true
            ticket.notify()
        }
    }

    /// Cancels all programs, ends the threads and releases their views. Call it before the engines close.
    func close() {
        for ticket in tickets.values { ticket.evaluation?.cancel() }
        for thread in threads { thread.close() }
        cleaner?.close()
        for ticket in exchange(&tickets, with: [:]).values { ticket.evaluation.take()?.close() }
    }
}
