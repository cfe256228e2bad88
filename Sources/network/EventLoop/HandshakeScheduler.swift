// A TLS handshake costs up to milliseconds of CPU time, so thousands at once must be interleaved
// with other work.

import CUV
import Glibc
import KVBase
import Threads

/// Limits the CPU time that the TLS handshakes of one loop's accepted connections take, by queueing them. A connection
/// is not read while its handshake is queued.
final class HandshakeScheduler {
    /// The CPU time that handshakes may use in one burst. Beyond that, each handshake step must be followed by an
    /// equally long pause, so other work on the loop waits at most this long plus one step.
    private static let creditMax = Nanoseconds.milliseconds(8)
    /// The most waiting handshakes that may proceed in one turn of the loop.
    private static let grantsMax = 8
    /// The most unfinished handshakes. At this limit, a new handshake waits until the oldest has taken longer than
    /// `slowHandshakeTime`, and then evicts it.
    private static let openMax = 512
    private static let slowHandshakeTime = Nanoseconds.seconds(1)

    private var paidUntil = Instant.origin
    /// The unfinished handshakes, oldest first.
    private var open: [(layer: SecureLayer, since: Instant)] = []
    /// The queue of handshakes that have begun and wait to continue. They go before the handshakes in `new`, which have
    /// not begun, so that some finish.
    private var begun: [SecureLayer] = []
    private var new: [SecureLayer] = []
    /// For each queue, the number of handshakes that were resumed in this loop iteration but had to return to the
    /// queue's front, because the CPU budget was spent.
    private var returned = (begun: 0, new: 0)
    private var wakesAt = Instant.distantFuture

    private var mayBegin: Bool {
        open.count < Self.openMax || EventLoop.runningNow() - open[0].since > Self.slowHandshakeTime
    }

    /// The time until the CPU budget allows the next handshake step, or zero if it does now.
    private var rest: Nanoseconds { paidUntil - (EventLoop.runningNow() + Self.creditMax) }

    /// Whether a handshake may take a step now. The CPU budget must allow it, and unless the handshake was just resumed
    /// from the queue (`isGranted`), no queued handshake may have priority. Handshakes that have started (`isBegun`)
    /// have priority over new ones.
    func isFree(isBegun: Bool, isGranted: Bool) -> Bool {
        (isGranted || begun.isEmpty && (isBegun || new.isEmpty && mayBegin)) && rest == .zero
    }

    /// The thread's CPU time, which excludes the time when other processes run.
    static func computingTime() -> Instant { Instant(systemClock: CLOCK_THREAD_CPUTIME_ID) }

    /// Charges the CPU time of a handshake step to the budget. `began` is the thread's CPU time (`computingTime`) at
    /// the start of the step.
    func didStep(since began: Instant) {
        let spent = Self.computingTime() - began
        paidUntil = max(paidUntil + spent, EventLoop.runningNow()) + spent
    }

    /// Queues a handshake that may not proceed yet. A handshake that was resumed in this loop iteration (`wasGranted`)
    /// returns to the front of its queue.
    func wait(_ layer: SecureLayer, isBegun: Bool, wasGranted: Bool) {
        func enter(_ queue: inout [SecureLayer], _ returned: inout Int) {
            queue.insert(layer, at: wasGranted ? min(returned, queue.count) : queue.count)
            if wasGranted { returned += 1 }
        }
        if isBegun { enter(&begun, &returned.begun) } else { enter(&new, &returned.new) }
    }

    func endTurn(of loop: EventLoop) {
        guard !begun.isEmpty || !new.isEmpty else { return }
        returned = (0, 0)
        let rest = rest
        if rest == .zero {
            var next = Array(begun.prefix(Self.grantsMax))
            begun.removeFirst(next.count)
            let beginning = new.prefix(mayBegin ? Self.grantsMax - next.count : 0).count
            next += new.prefix(beginning)
            new.removeFirst(beginning)
            for layer in next { layer.resume() }
            guard next.isEmpty else { return }
        }
        // Set a timer, because the unfinished handshakes may be silent and nothing else may wake the loop.
        let pause = rest == .zero ? Self.slowHandshakeTime : rest
        let due = EventLoop.runningNow() + pause
        guard due < wakesAt else { return }
        wakesAt = due
        loop.schedule(after: pause) { [weak self] in self?.wakesAt = .distantFuture }
    }

    func begin(_ layer: SecureLayer) {
        if open.count >= Self.openMax { open[0].layer.evict() }
        open.append((layer, EventLoop.runningNow()))
    }

    /// Forgets a connection whose handshake has ended, or which has closed. It is idempotent.
    func end(_ layer: SecureLayer) {
        open.removeAll { $0.layer === layer }
        begun.removeAll { $0 === layer }
        new.removeAll { $0 === layer }
    }
}
