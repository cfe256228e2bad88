import EventLoop
import Glibc
import KVBase
import Synchronization
import SystemdSupport
import Threads

/// Reports the daemon's status to systemd from a dedicated thread. Without systemd it does nothing.
final class StatusReporter: Sendable {
    /// The time by which systemd's start or stop timeout is extended whenever the daemon makes progress.
    private static let grace = Nanoseconds.seconds(30)
    private static let period = Nanoseconds.seconds(1)
    /// The bytes of I/O that count as progress of a start or stop, which is far more than this thread's own reads.
    private static let progressBytes: UInt64 = 256 << 10

    private enum Phase {
        case starting
        case serving
        case stopping(reason: String)
    }

    private struct State {
        var phase = Phase.starting
        var line: @Sendable () -> String = { "starting" }
        /// A note about the last reload, which is appended to the status line.
        var reloadNote = ""
        var sentenceAt = Instant.origin
    }

    private let state = Mutex(State())
    /// Whether `failed` has sent the final status line. The lock is held while a status line is sent, so that the
    /// reporting thread cannot overwrite the final line.
    private let hasFailed = Mutex(false)

    /// Starts the reporting thread, or throws if it cannot be created.
    func start() throws(DatabaseError) {
        guard ServiceManager.isPresent else { return }
        _ = try NamedThread(name: "status") { [self] in run() }
    }

    // MARK: Start

    /// Sets the startup status line for systemd. Returns true if it was sent at once, or false if the previous one was
    /// sent less than a second ago; the reporting thread then sends the newest line later.
    func startupAdvanced(_ sentence: String) -> Bool {
        let now = EventLoop.monotonicNow()
        let isDue = state.withLock { state in
            state.line = { sentence }
            guard now - state.sentenceAt >= Self.period else { return false }
            state.sentenceAt = now
            return true
        }
        if isDue { send(sentence) }
        return isDue
    }

    /// Reports that startup is over. `line` gives the status from now on.
    func ready(_ line: @escaping @Sendable () -> String) {
        state.withLock {
            $0.phase = .serving
            $0.line = line
        }
        ServiceManager.ready(status: current())
    }

    // MARK: Reload

    /// Runs `body`, and tells systemd when this reload begins and ends. `body` returns a note for the status line, or
    /// nil. During startup systemd is not notified, or it would mistake the end of the reload for readiness.
    func reload(_ body: () -> String?) {
        let isServing = state.withLock { state in
            if case .serving = state.phase { true } else { false }
        }
        if isServing { ServiceManager.reloading() }
        let note = body()
        state.withLock { $0.reloadNote = note.map { " (\($0))" } ?? "" }
        if isServing { ServiceManager.ready(status: current()) }
    }

    // MARK: Stop

    func stopping(reason: String) {
        state.withLock { $0.phase = .stopping(reason: reason) }
        ServiceManager.stopping(status: current())
    }

    /// Sends the final status line, which stays after the process has ended.
    func failed(_ message: String) {
        hasFailed.withLock {
            $0 = true
            ServiceManager.status("failed: \(message)")
        }
    }

    // MARK: The thread

    private func send(_ line: String) {
        hasFailed.withLock { if !$0 { ServiceManager.status(line) } }
    }

    private func current() -> String {
        let (phase, line, note) = state.withLock { ($0.phase, $0.line, $0.reloadNote) }
        if case .stopping(let reason) = phase { return "stopping (\(reason)): \(line())" }
        return line() + note
    }

    private func run() {
        var reported = ""
        var moved = Moved()
        while true {
            let status = current()
            if status != reported { send(status) }
            reported = status
            let counts = ProcessFiles.bytesMoved()
            switch state.withLock(\.phase) {
            // Nothing is served yet, so all reads are of the state on disk.
            case .starting: extend(&moved, to: counts.readOrDisk)
            case .serving: moved = Moved()
            case .stopping: extend(&moved, to: counts.disk)
            }
            var time = timespec(tv_sec: Int(Self.period.count / 1_000_000_000), tv_nsec: 0)
            nanosleep(&time, nil)
        }
    }

    /// The I/O count at the last check that found progress in this phase.
    private struct Moved {
        var bytes: UInt64 = 0
        var checks = 0
    }

    /// Extends systemd's start or stop timeout if `bytes`, the process's I/O count, has grown by `progressBytes` since
    /// the last progress. The first second's reads load the program itself, and do not count.
    private func extend(_ moved: inout Moved, to bytes: UInt64) {
        moved.checks += 1
        guard moved.checks <= 2 || bytes >= moved.bytes + Self.progressBytes else { return }
        moved.bytes = bytes
        if moved.checks > 2 { ServiceManager.extendTimeout(Self.grace) }
    }
}
