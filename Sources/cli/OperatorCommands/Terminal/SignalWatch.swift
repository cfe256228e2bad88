import Glibc

/// Blocks SIGINT, SIGTERM and SIGHUP (the stop signals), SIGCHLD and SIGWINCH, so that a command polls for them at
/// points of its choice. Child processes get an empty signal mask of their own.
struct SignalWatch {
    private let signals: sigset_t

    init() {
        var set = sigset_t()
        sigemptyset(&set)
        for signal in [SIGINT, SIGTERM, SIGHUP, SIGCHLD, SIGWINCH] { sigaddset(&set, signal) }
        sigprocmask(SIG_BLOCK, &set, nil)
        signals = set
    }

    /// Waits for `milliseconds` or until a blocked signal arrives. Returns true if SIGINT, SIGTERM or SIGHUP arrived.
    func waitForStop(milliseconds: Int) -> Bool {
        var set = signals
        var time = timespec(
            tv_sec: milliseconds / 1000, tv_nsec: milliseconds % 1000 * 1_000_000)
        let signal = sigtimedwait(&set, nil, &time)
        return signal == SIGINT || signal == SIGTERM || signal == SIGHUP
    }

    /// Waits `milliseconds`, and throws `message` as an interruption if a signal asks to stop.
    func check(
        after milliseconds: Int = 0, _ message: @autoclosure () -> String = "stopped"
    ) throws(Failure) {
        if waitForStop(milliseconds: milliseconds) { throw Failure(.interrupted, message()) }
    }
}
