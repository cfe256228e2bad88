import KVBase
import ShardCore

/// Limits how many commands of one quota may run as programs at the same time. Their cost is known only afterwards, so
/// without this limit every connection could start expensive commands before the first puts the quota in debt.
///
/// A command occupies a place in the window until it is answered, or for at most two rounds of `roundDuration`, so that
/// a stalled shard does not stop the commands for other shards.
///
/// A window of fixed size would keep cheap commands below their quota if replies are slow. A full window therefore
/// doubles as its commands are answered, until a cost that a leader reports (a surcharge) exhausts the quota, or the
/// window is idle.
final class ProgramWindow {
    private struct Waiter {
        let deadline: Instant
        let resume: () -> Void
    }

    static let roundDuration = Nanoseconds.milliseconds(125)
    private static let sizeMin: UInt64 = 4
    /// The number of rounds without a command after which the window returns to its initial size.
    private static let idleRoundsMax: UInt64 = 40
    /// The rate per second that a quota must allow for each concurrent command of the initial window: one place for
    /// every 10 requests or 8 KiB per second.
    private static let limitsPerPlace = QuotaAmounts(requests: 10, bytes: 8 << 10)

    let subject: QuotaSubject
    private var size = Int.max
    /// `added` is the number of places by which the window has grown beyond `size`. `due` is the number of places still
    /// to be added, one with each `release`.
    private var growth = (added: 0, due: 0)
    private var round: UInt64 = 0
    /// The number of places still occupied by commands that started in the current round (`recent`) and in the previous
    /// round (`older`).
    private var taken = (recent: 0, older: 0)
    private var waiters: ArraySlice<Waiter> = []

    init(of subject: QuotaSubject) { self.subject = subject }

    var hasWaiters: Bool { !waiters.isEmpty }

    /// Sets the window's initial size, the number of concurrent commands, from the quota's per-second `limits`. If all
    /// limits are zero, the window is unlimited.
    func resize(for limits: QuotaAmounts) {
        let sizes = QuotaResource.allCases.filter { limits[$0] > 0 }.map {
            max(Self.sizeMin, limits[$0] / Self.limitsPerPlace[$0])
        }
        size = sizes.min().map { Int($0) } ?? .max
    }

    /// Undoes the window's growth, so that it has its initial size again.
    func shrink() { growth = (0, 0) }

    func freePlaces(now: Instant) -> Int {
        let current = (now - Instant.origin).count / Self.roundDuration.count
        if current > round {
            if current - round > Self.idleRoundsMax { shrink() }
            taken = (0, current == round + 1 ? taken.recent : 0)
            round = current
        }
        return max(0, min(size, .max - growth.added) + growth.added - taken.recent - taken.older)
    }

    /// Counts a starting command against the window, even if the window is full. Returns the number of the current
    /// round, which the caller must pass to `release`.
    func take(now: Instant) -> UInt64 {
        if freePlaces(now: now) <= 1 { growth.due = size + growth.added }
        taken.recent += 1
        return round
    }

    func release(takenIn takenRound: UInt64) {
        if takenRound == round { taken.recent -= 1 }
        if takenRound + 1 == round { taken.older -= 1 }
        if growth.due > 0 { growth = (growth.added + 1, growth.due - 1) }
    }

    fileprivate func wait(until deadline: Instant, _ resume: @escaping () -> Void) {
        waiters.append(Waiter(deadline: deadline, resume: resume))
    }

    /// Resumes waiting commands in order of arrival: as many as the window has free places, and then those whose
    /// deadline has passed.
    fileprivate func wake(now: Instant) {
        var count = freePlaces(now: now)
        while let first = waiters.first, count > 0 || first.deadline <= now {
            waiters.removeFirst()
            count -= 1
            first.resume()
        }
        if waiters.isEmpty { waiters = [] }
    }

    fileprivate func nextWake(now: Instant) -> Instant {
        freePlaces(now: now) > 0
            ? now : Instant.origin + Nanoseconds((round + 1) * Self.roundDuration.count)
    }
}

/// The `ProgramWindow`s that have commands waiting for a free place. Each window's commands wait in order of arrival.
struct FullWindows {
    private var windows: [ProgramWindow] = []

    /// Adds a command to those that wait for `window`. `wake` calls `resume` when the window has a free place, or soon
    /// after `deadline`.
    mutating func wait(
        for window: ProgramWindow, until deadline: Instant, _ resume: @escaping () -> Void
    ) {
        if !window.hasWaiters { windows.append(window) }
        window.wait(until: deadline, resume)
    }

    /// Resumes the waiting commands for which their window has room, or whose deadline has passed. They must run before
    /// the next call, since no places are reserved for them.
    mutating func wake(now: Instant) {
        guard !windows.isEmpty else { return }
        for window in windows { window.wake(now: now) }
        windows.removeAll { !$0.hasWaiters }
    }

    /// When to call `wake`; `.distantFuture` if no command waits.
    func nextWake(now: Instant) -> Instant {
        windows.reduce(.distantFuture) { min($0, $1.nextWake(now: now)) }
    }
}
