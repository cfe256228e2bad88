import KVBase
import ShardCore

/// Limits the commands of one quota that leaders evaluate at a time. Their cost is known only afterwards, so without
/// this limit every connection could start expensive ones before the first puts the quota in debt.
///
/// A command has its place until it is answered, or for at most two rounds, so that a stalled shard does not stop the
/// commands for others.
///
/// A window of fixed size would hold cheap commands below their quota if replies are slow. A full window therefore
/// doubles as its commands are answered, until a surcharge exhausts the quota or the window is idle.
final class ProgramWindow {
    private struct Waiter {
        let deadline: Instant
        let resume: () -> Void
    }

    static let roundDuration = Nanoseconds.milliseconds(125)
    private static let sizeMin: UInt64 = 4
    /// After this many rounds without a command, the window has its initial size again.
    private static let idleRoundsMax: UInt64 = 40
    /// How much of a limit per second gives one place initially.
    private static let limitsPerPlace = QuotaAmounts(requests: 10, bytes: 8 << 10)

    let subject: QuotaSubject
    private var size = Int.max
    /// The places beyond `size`, and how many more the next releases add.
    private var growth = (added: 0, due: 0)
    private var round: UInt64 = 0
    /// The places that were taken in `round`, and in the round before.
    private var taken = (recent: 0, older: 0)
    private var waiters: ArraySlice<Waiter> = []

    init(of subject: QuotaSubject) { self.subject = subject }

    var hasWaiters: Bool { !waiters.isEmpty }

    /// Sets the size for a quota with these limits. Without any, every command has a place.
    func resize(for limits: QuotaAmounts) {
        let sizes = QuotaResource.allCases.filter { limits[$0] > 0 }.map {
            max(Self.sizeMin, limits[$0] / Self.limitsPerPlace[$0])
        }
        size = sizes.min().map { Int($0) } ?? .max
    }

    /// Returns to the initial size.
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

    /// Takes a place, even if none is free. Returns the round to pass to `release`.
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

    /// Resumes as many waiters as there are free places, and those whose deadline has passed.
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

/// The windows for which commands wait, each in the order of arrival.
struct FullWindows {
    private var windows: [ProgramWindow] = []

    /// Has `wake` call `resume` when the window has a free place, or soon after `deadline`.
    mutating func wait(
        for window: ProgramWindow, until deadline: Instant, _ resume: @escaping () -> Void
    ) {
        if !window.hasWaiters { windows.append(window) }
        window.wait(until: deadline, resume)
    }

    /// The resumed commands must run before the next call, since their places are not reserved.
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
