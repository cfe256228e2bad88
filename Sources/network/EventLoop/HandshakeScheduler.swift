// A TLS handshake costs up to milliseconds of CPU time, so thousands at once must be interleaved
// with other work.

import CUV
import Glibc
import KVBase
import Threads

/// Schedules the TLS handshakes of one loop's accepted connections. Waiting ones are not read.
final class HandshakeScheduler {
    /// The CPU time that handshakes may use in one burst. Beyond it, each step must be followed by an equally long
    /// pause, so other work on the loop waits at most this long plus one step.
    private static let creditMax = Nanoseconds.milliseconds(8)
    /// The most waiting handshakes that may proceed in one turn of the loop.
    private static let grantsMax = 8
    /// The most unfinished handshakes. Beyond it, the oldest is dropped once it has taken longer
    /// than `slowHandshakeTime`.
    private static let openMax = 512
    private static let slowHandshakeTime = Nanoseconds.seconds(1)

    private var paidUntil = Instant.origin
    /// The unfinished handshakes, oldest first.
    private var open: [(layer: SecureLayer, since: Instant)] = []
    /// The handshakes that wait to continue, and those that wait to begin. The former go first, so
    /// that some finish.
    private var begun: [SecureLayer] = []
    private var new: [SecureLayer] = []
    /// For each queue, how many handshakes resumed in this turn found the CPU budget spent, and rejoined its front.
    private var returned = (begun: 0, new: 0)
    private var wakesAt = Instant.distantFuture

    private var mayBegin: Bool {
        open.count < Self.openMax || EventLoop.runningNow() - open[0].since > Self.slowHandshakeTime
    }

    /// The time until the CPU budget allows the next handshake step, or zero if it does now.
    private var rest: Nanoseconds { paidUntil - (EventLoop.runningNow() + Self.creditMax) }

    /// Whether a handshake may take a step now: the CPU budget allows it, and either it was just resumed from the queue
    /// (`isGranted`) or no queued one has priority. Those that have already started (`isBegun`) go before new ones.
    func isFree(isBegun: Bool, isGranted: Bool) -> Bool {
        (isGranted || begun.isEmpty && (isBegun || new.isEmpty && mayBegin)) && rest == .zero
    }

    /// The thread's CPU time, which excludes the time when other processes run.
    static func computingTime() -> Instant { Instant(systemClock: CLOCK_THREAD_CPUTIME_ID) }

    /// Charges a handshake step to the CPU budget. `began` is the thread's CPU time (`computingTime`) at its start.
    func didStep(since began: Instant) {
        let spent = Self.computingTime() - began
        paidUntil = max(paidUntil + spent, EventLoop.runningNow()) + spent
    }

    /// Queues a handshake that may not proceed yet. One resumed in this turn (`wasGranted`) keeps its place.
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
        // No other event need start a turn, since the unfinished handshakes may be silent.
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
