// TLS handshakes cost up to milliseconds of computing each, by the curve: thousands at once take turns with all else.

import CUV
import Glibc
import KVBase

/// The handshakes of the connections that one loop accepted. Who has to wait is not read from.
final class HandshakeTurns {
    /// Each step is paid for with as much time for others; so much of that may be owed. Others wait for that long and one
    /// step at most.
    private static let creditMax = Nanoseconds.milliseconds(8)
    /// Of those that wait, in one turn of the loop.
    private static let grantsMax = 8
    /// Half done at a time. Beyond that the oldest makes room, once its peer has taken longer than this.
    private static let openMax = 512
    private static let patience = Nanoseconds.seconds(1)

    private var paidUntil = Instant.origin
    /// Half done, the oldest first.
    private var open: [(layer: SecureLayer, since: Instant)] = []
    /// Who waits to go on, and who waits to begin. The former come first, or all would lie half done.
    private var begun: [SecureLayer] = []
    private var new: [SecureLayer] = []
    /// How many at the front of each had their turn in this one, and found no time left.
    private var returned = (begun: 0, new: 0)
    private var wakesAt = Instant.distantFuture

    private var mayBegin: Bool {
        open.count < Self.openMax || EventLoop.runningNow() - open[0].since > Self.patience
    }

    /// Until the next step.
    private var rest: Nanoseconds { paidUntil - (EventLoop.runningNow() + Self.creditMax) }

    /// Whether a step may be taken now. `isGranted`: by one that has waited.
    func isFree(isBegun: Bool, isGranted: Bool) -> Bool {
        (isGranted || begun.isEmpty && (isBegun || new.isEmpty && mayBegin)) && rest == .zero
    }

    /// By the thread's own clock, which stands while other processes have the processor.
    static func computingTime() -> Instant {
        var time = timespec()
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time)
        return Instant(nanoseconds: UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec))
    }

    /// `began`: by `computingTime`.
    func didStep(since began: Instant) {
        let spent = Self.computingTime() - began
        paidUntil = max(paidUntil + spent, EventLoop.runningNow()) + spent
    }

    /// `wasGranted`: it keeps its place.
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
            for layer in next { layer.takeTurn() }
            guard next.isEmpty else { return }
        }
        // Nothing else need begin a turn: those that are half done may be silent.
        let pause = rest == .zero ? Self.patience : rest
        let due = EventLoop.runningNow() + pause
        guard due < wakesAt else { return }
        wakesAt = due
        loop.schedule(after: pause) { [weak self] in self?.wakesAt = .distantFuture }
    }

    func begin(_ layer: SecureLayer) {
        if open.count >= Self.openMax { open[0].layer.giveWay() }
        open.append((layer, EventLoop.runningNow()))
    }

    /// Its handshake is over, or its connection. Idempotent.
    func end(_ layer: SecureLayer) {
        open.removeAll { $0.layer === layer }
        begun.removeAll { $0 === layer }
        new.removeAll { $0 === layer }
    }
}
