// The signals of a daemon: blocked everywhere, waited for by one thread.

import Glibc

enum ProcessSignals {
    private static func set() -> sigset_t {
        var set = sigset_t()
        sigemptyset(&set)
        for signal in [SIGTERM, SIGINT, SIGHUP] { sigaddset(&set, signal) }
        return set
    }

    /// Blocks the signals that the daemon handles, for this thread and those that it starts, and
    /// ignores SIGPIPE.
    static func block() {
        var set = set()
        pthread_sigmask(SIG_BLOCK, &set, nil)
        signal(SIGPIPE, SIG_IGN)
    }

    /// Whether a termination signal has arrived and not been consumed.
    static var isStopPending: Bool {
        var set = sigset_t()
        sigpending(&set)
        return [SIGTERM, SIGINT].contains { sigismember(&set, $0) == 1 }
    }

    /// Waits for one of the blocked signals, and returns its number.
    static func wait() -> Int32 {
        var set = set()
        var number: Int32 = 0
        while sigwait(&set, &number) != 0 {}
        return number
    }
}
