// TLS handshakes cost up to milliseconds of computing each, by the curve: thousands at once take turns with all else.

import CUV
import Glibc
import KVBase

/// The handshakes of the connections that one loop accepted. Who has to wait is not read from.
final class HandshakeTurns {
    /// When steps have taken so long, none follows for as long again: others have half of the time, and wait for no more
    /// than this and one step.
    private static let slice = Nanoseconds.milliseconds(1)
    /// Half done at a time. Beyond that the oldest makes room, once its peer has taken longer than this.
    private static let openMax = 512
    private static let patience = Nanoseconds.seconds(1)

    /// Since the last rest.
    private var spent = Nanoseconds.zero
    private var restsUntil = Instant.origin
    /// Half done, the oldest first.
    private var open: [(layer: SecureLayer, since: Instant)] = []
    /// Who waits to go on, and who waits to begin. The former come first, or all would lie half done.
    private var begun: [SecureLayer] = []
    private var new: [SecureLayer] = []
    private var wakesAt = Instant.distantFuture

    private var mayBegin: Bool {
        open.count < Self.openMax || EventLoop.runningNow() - open[0].since > Self.patience
    }

    /// Whether one that has not waited may take a step.
    func isFree(isBegun: Bool) -> Bool {
        begun.isEmpty && (isBegun || new.isEmpty && mayBegin)
            && EventLoop.runningNow() >= restsUntil
    }

    /// By the thread's own clock, which stands while other processes have the processor.
    static func computingTime() -> Instant {
        var time = timespec()
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time)
        return Instant(nanoseconds: UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec))
    }

    /// `began`: by `computingTime`.
    func didStep(since began: Instant) {
        spent = spent + (Self.computingTime() - began)
        guard spent >= Self.slice else { return }
        (restsUntil, spent) = (EventLoop.runningNow() + spent, .zero)
    }

    func wait(_ layer: SecureLayer, isBegun: Bool) {
        if isBegun { begun.append(layer) } else { new.append(layer) }
    }

    func endTurn(of loop: EventLoop) {
        guard !begun.isEmpty || !new.isEmpty else { return }
        let now = EventLoop.runningNow()
        if now >= restsUntil {
            if !begun.isEmpty { return begun.removeFirst().takeTurn() }
            if mayBegin { return new.removeFirst().takeTurn() }
        }
        // Nothing else need begin a turn: those that are half done may be silent.
        let due = now < restsUntil ? restsUntil : now + Self.patience
        guard due < wakesAt else { return }
        wakesAt = due
        loop.schedule(after: due - now) { [weak self] in self?.wakesAt = .distantFuture }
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
