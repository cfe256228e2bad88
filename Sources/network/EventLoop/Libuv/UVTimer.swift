// Timers and signal watchers of an event loop.

import CUV
import KVBase

final class UVTimer: LoopHandle, ScheduledTimer {
    private var body: (() -> Void)?
    private let deadline: UInt64
    private let isRepeating: Bool

    init(
        driver: UVLoop, after: Nanoseconds, repeating: Nanoseconds?, _ body: @escaping () -> Void
    ) {
        self.body = body
        deadline = (Instant(nanoseconds: uv_hrtime()) + after).nanoseconds
        isRepeating = repeating != nil
        super.init(driver: driver, byteCount: MemoryLayout<uv_timer_t>.size)
        uv_timer_init(driver.uv, timer)
        activate()
        // libuv counts from its cached time, which may be old. The cache must not be updated here: libuv runs timers as
        // long as any is due, so two slow ones that reschedule themselves would never let the turn end.
        let passed = max(uv_hrtime() / 1_000_000, uv_now(driver.uv)) - uv_now(driver.uv)
        start(
            milliseconds: after == .zero ? 0 : after.millisecondsRoundedUp + passed,
            repeating: repeating.map { max(1, $0.millisecondsRoundedUp) } ?? 0)
    }

    func restart(after: Nanoseconds) {
        precondition(isRepeating)
        guard !isClosing else { return }
        // Never at once: libuv runs timers for as long as any is due.
        let due = (Nanoseconds(uv_hrtime()) + after).millisecondsRoundedUp
        start(
            milliseconds: max(due, uv_now(driver.uv) + 1) - uv_now(driver.uv),
            repeating: uv_timer_get_repeat(timer))
    }

    func cancel() {
        body = nil
        closeHandle()
    }

    override func tearDown() { cancel() }

    private var timer: UnsafeMutablePointer<uv_timer_t> {
        raw.assumingMemoryBound(to: uv_timer_t.self)
    }

    private func start(milliseconds: UInt64, repeating: UInt64) {
        uv_timer_start(
            timer,
            { handle in
                let timer: UVTimer = LoopHandle.owner(handle!.pointee.data)
                timer.fire()
            }, milliseconds, repeating)
    }

    private func fire() {
        guard let body, !loop.isClosing else { return }
        if !isRepeating {
            // libuv's milliseconds are rounded down: it may be a fraction of one too early.
            if uv_hrtime() < deadline {
                start(milliseconds: 1, repeating: 0)
                return
            }
            cancel()
        }
        body()
    }
}

/// Runs a closure at each delivery of one signal.
final class SignalWatcher: LoopHandle {
    private var body: (() -> Void)?

    static func start(driver: UVLoop, number: Int32, _ body: @escaping () -> Void) {
        let watcher = SignalWatcher(driver: driver, body)
        uv_signal_init(driver.uv, watcher.signal)
        watcher.activate()
        uv_signal_start(
            watcher.signal,
            { handle, _ in
                let watcher: SignalWatcher = LoopHandle.owner(handle!.pointee.data)
                watcher.body?()
            }, number)
    }

    private init(driver: UVLoop, _ body: @escaping () -> Void) {
        self.body = body
        super.init(driver: driver, byteCount: MemoryLayout<uv_signal_t>.size)
    }

    override func tearDown() {
        body = nil
        closeHandle()
    }

    private var signal: UnsafeMutablePointer<uv_signal_t> {
        raw.assumingMemoryBound(to: uv_signal_t.self)
    }
}
