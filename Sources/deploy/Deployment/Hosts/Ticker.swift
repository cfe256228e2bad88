// Calls a closure periodically on its own thread, until the ticker is released.

import KVBase
import Threads

final class Ticker: Sendable {
    private let stop = TimedSignal()
    private let thread: NamedThread?

    /// Starts a thread that calls `tick` every `interval`. `tick` must not retain the ticker's owner.
    init(name: String, every interval: Nanoseconds, _ tick: @escaping @Sendable () -> Void) {
        thread = try? NamedThread(name: name) { [stop] in
            while !stop.wait(interval) { tick() }
        }
    }

    deinit {
        stop.signal()
        thread?.join()
    }
}
