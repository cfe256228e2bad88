import Daemon
import Glibc
import KVBase
import NodeCore
import Synchronization
import Threads

/// A `TimeAccount` whose limit the event loop sets, and which workers draw on.
final class SharedTimeAccount: Sendable {
    private let account = Mutex(TimeAccount())

    var limit: UInt64? { account.withLock { $0.limit } }

    /// How long workers must still rest.
    var debt: Nanoseconds { account.withLock { $0.paidAt } - Instant.monotonic }

    func setLimit(_ limit: UInt64?) { account.withLock { $0.setLimit(limit, now: .monotonic) } }

    func charge(_ time: Nanoseconds, began: Instant) {
        account.withLock { $0.charge(time, began: began) }
    }

    func takeUsed() -> Nanoseconds { account.withLock { $0.takeUsed() } }
}

/// The accounts to which a background worker's time is charged.
struct WorkerBudget: Sendable {
    /// The accounts of its CPU time.
    var cpu: [SharedTimeAccount]
    /// The account of the time in which it is blocked, which is mostly spent waiting for its disk.
    var disk: SharedTimeAccount?

    private var accounts: [SharedTimeAccount] { cpu + (disk.map { [$0] } ?? []) }

    var lowestLimit: UInt64? { accounts.compactMap(\.limit).min() }

    /// How long workers must still rest.
    var debt: Nanoseconds { accounts.map(\.debt).max() ?? .zero }

    /// Ends all rests, until the limits are set again.
    func liftLimits() { for account in accounts { account.setLimit(nil) } }

    func makeThread(name: String) throws(DatabaseError) -> WorkerThread {
        try WorkerThread(name: name) { [self] in BudgetPacer(self) }
    }
}

/// Measures the thread that creates it, and holds it to a budget.
private final class BudgetPacer: WorkerPacer {
    private struct Clocks {
        var now: Instant
        var cpuTime: Nanoseconds
        var runQueueWait: Nanoseconds
    }

    /// Reading the clocks takes several system calls, so a step lasts at least this long.
    private static let stepMin = Nanoseconds.milliseconds(2)
    /// A resting thread notices a higher limit after this time, and one that holds a lock rests no longer.
    private static let sleepMax = Nanoseconds.milliseconds(20)

    private let budget: WorkerBudget
    private let supply = CPUSupply()
    private var last = Clocks(now: .origin, cpuTime: .zero, runQueueWait: .zero)

    init(_ budget: WorkerBudget) { self.budget = budget }

    private func read() -> Clocks {
        Clocks(
            now: .monotonic,
            cpuTime: Nanoseconds(Instant(systemClock: CLOCK_THREAD_CPUTIME_ID).nanoseconds),
            runQueueWait: supply.runQueueWait() ?? .zero)
    }

    func resume() { last = read() }

    func pace(at point: PacePoint) {
        guard point == .end || Instant.monotonic - last.now >= Self.stepMin else { return }
        let clocks = read()
        let cpuTime = clocks.cpuTime - last.cpuTime
        let blocked = clocks.now - last.now - cpuTime - (clocks.runQueueWait - last.runQueueWait)
        for account in budget.cpu { account.charge(cpuTime, began: last.now) }
        budget.disk?.charge(blocked, began: last.now)
        last = clocks
        // What other workers charge meanwhile is theirs to rest for. Otherwise they could keep this one asleep.
        let end =
            clocks.now + (point == .stepUnderLock ? min(budget.debt, Self.sleepMax) : budget.debt)
        guard end > clocks.now else { return }
        while case let rest = min(end - Instant.monotonic, budget.debt), rest > .zero {
            usleep(useconds_t(min(rest, Self.sleepMax).count / 1_000 + 1))
        }
        resume()
    }
}
