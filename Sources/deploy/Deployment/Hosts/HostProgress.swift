import DeployCore
import KVBase
import Synchronization
import Threads

/// Displays the progress of steps on hosts. A terminal gets one continually redrawn line per running step, below the
/// finished steps. A log gets a line when a step ends, and periodically during a slow step. Nothing is redrawn while no
/// step runs, so callers may print and prompt then.
public final class HostProgress: Sendable {
    /// Prints `finished` permanently, and replaces the previous live lines with `live`.
    public typealias Output = @Sendable (_ finished: [String], _ live: [String]) -> Void

    private final class Display: Sendable {
        private let board: Mutex<ProgressBoard>
        private let output: Output

        init(_ board: ProgressBoard, _ output: @escaping Output) {
            self.board = Mutex(board)
            self.output = output
        }

        @discardableResult
        func change<Value: Sendable>(_ body: (inout ProgressBoard, Instant) -> Value) -> Value {
            board.withLock { board in
                let now = Instant.monotonic
                let value = body(&board, now)
                if let frame = board.nextFrame(now: now) { output(frame.finished, frame.live) }
                return value
            }
        }
    }

    public static var silent: HostProgress {
        HostProgress(hosts: [], isTerminal: false) { _, _ in }
    }

    private let display: Display
    private let clock: Ticker

    public init(hosts: [String], isTerminal: Bool, output: @escaping Output) {
        let display = Display(ProgressBoard(hosts: hosts, isTerminal: isTerminal), output)
        self.display = display
        clock = Ticker(name: "progress", every: .milliseconds(250)) { display.change { _, _ in } }
    }

    /// Shows `title` while `body` runs, then its outcome and duration.
    public func step<Value>(
        _ host: String, _ title: String, _ body: () throws(DeployError) -> Value
    ) throws(DeployError) -> Value {
        try show(host, title, isLogged: true, body)
    }

    /// Shows `title` while `body` runs, like `step`, but prints no line for its outcome. For work that needs no record.
    public func activity<Value, Failure>(
        _ host: String, _ title: String, _ body: () throws(Failure) -> Value
    ) throws(Failure) -> Value {
        try show(host, title, isLogged: false, body)
    }

    /// Sets the detail of the host's newest running step, such as `3 groups behind`.
    public func update(_ host: String, _ detail: String) {
        display.change { board, _ in board.update(host, detail: detail) }
    }

    public func record(_ line: String) { display.change { board, _ in board.record(line) } }

    private func show<Value, Failure>(
        _ host: String, _ title: String, isLogged: Bool, _ body: () throws(Failure) -> Value
    ) throws(Failure) -> Value {
        let id = display.change { $0.begin(host, title, isLogged: isLogged, now: $1) }
        var succeeded = false
        defer { display.change { $0.end(id, succeeded: succeeded, now: $1) } }
        let value = try body()
        succeeded = true
        return value
    }
}
