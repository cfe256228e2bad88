import ChildProcess
import Glibc
import KVBase
import Threads

/// A running `ssh` process, to be used by one thread at a time. The calling program must ignore SIGPIPE.
final class SSHProcess: @unchecked Sendable {
    enum Interruption: Error {
        case closed
        case timedOut
        case malformed
    }

    private static let lineBytesMax = 1 << 20
    private static let diagnosticBytesMax = 4_096

    private let child: ChildProcess
    private let isForeground: Bool
    private var unsent: ArraySlice<UInt8> = []
    private var received = Bytes()
    private var errorTail = Bytes()
    private var areErrorsOpen = true
    private var buffer = Bytes(repeating: 0, count: 65_536)
    private var isClosed = false
    /// The text that the latest call of `takeDiagnostics` returned.
    private(set) var lastDiagnostics = ""

    init(_ words: [String], prompts: Bool) throws(DatabaseError) {
        isForeground = prompts
        child = try ChildProcess(
            words, pipesAllStreams: true, isolation: prompts ? .foreground : .session)
    }

    deinit { close(waiting: .zero) }

    /// Returns the last three lines that ssh has written to standard error since the previous call, joined by spaces.
    @discardableResult
    func takeDiagnostics() -> String {
        if !isClosed { readErrors() }
        defer { errorTail = [] }
        lastDiagnostics = CommandResult.lastLines(of: errorTail, count: 3).joined(separator: " ")
        return lastDiagnostics
    }

    func send(_ bytes: Bytes, by deadline: Instant) throws(Interruption) {
        unsent = bytes[...]
        while !unsent.isEmpty {
            guard received.count <= Self.lineBytesMax else { throw .malformed }
            try transfer(by: deadline)
        }
    }

    func readLine(by deadline: Instant) throws(Interruption) -> String {
        while true {
            if let end = received.firstIndex(of: UInt8(ascii: "\n")) {
                return String(decoding: try read(end + 1, by: deadline).dropLast(), as: UTF8.self)
            }
            guard received.count <= Self.lineBytesMax else { throw .malformed }
            try transfer(by: deadline)
        }
    }

    func read(_ count: Int, by deadline: Instant) throws(Interruption) -> Bytes {
        while received.count < count { try transfer(by: deadline) }
        defer { received.removeFirst(count) }
        return Bytes(received[..<count])
    }

    /// Closes ssh's standard input, and kills ssh unless it exits within `grace`.
    func close(waiting grace: Nanoseconds) {
        guard !isClosed else { return }
        isClosed = true
        Glibc.close(child.input)
        let hasExited = reap(within: grace)
        readErrors()
        if !hasExited {
            // SIGTERM lets ssh restore the terminal after a prompt. The group includes a ProxyCommand.
            let recipient = isForeground ? child.pid : -child.pid
            kill(recipient, SIGTERM)
            if !reap(within: .seconds(1)) {
                kill(recipient, SIGKILL)
                waitpid(child.pid, nil, 0)
            }
        }
        Glibc.close(child.output)
        Glibc.close(child.errors)
    }

    private func reap(within time: Nanoseconds) -> Bool {
        let deadline = Instant.monotonic + time
        while waitpid(child.pid, nil, WNOHANG) == 0 {
            guard Instant.monotonic < deadline else { return false }
            usleep(5_000)
        }
        return true
    }

    /// Does one round of I/O on ssh's stdin, stdout and stderr, so that ssh never blocks on one while we await another.
    private func transfer(by deadline: Instant) throws(Interruption) {
        guard !isClosed else { throw .closed }
        let remaining = deadline - Instant.monotonic
        guard remaining > .zero else { throw .timedOut }
        var pipes = [
            pollfd(fd: child.output, events: Int16(POLLIN), revents: 0),
            pollfd(fd: unsent.isEmpty ? -1 : child.input, events: Int16(POLLOUT), revents: 0),
            pollfd(fd: areErrorsOpen ? child.errors : -1, events: Int16(POLLIN), revents: 0),
        ]
        guard poll(&pipes, 3, Int32(clamping: remaining.millisecondsRoundedUp)) > 0 else { return }
        if pipes[2].revents != 0 { readErrors() }
        if pipes[0].revents != 0 {
            let count = try Self.progress(Glibc.read(child.output, &buffer, buffer.count))
            received += buffer[..<count]
        }
        if pipes[1].revents != 0 {
            let count = unsent.withUnsafeBytes { write(child.input, $0.baseAddress, $0.count) }
            unsent = unsent.dropFirst(try Self.progress(count))
        }
    }

    private static func progress(_ result: Int) throws(Interruption) -> Int {
        guard result > 0 || result < 0 && (errno == EAGAIN || errno == EINTR) else { throw .closed }
        return max(result, 0)
    }

    /// Reads what is available on standard error. It never waits for the end of the stream, which a ControlPersist
    /// master may keep open.
    private func readErrors() {
        let count = Glibc.read(child.errors, &buffer, buffer.count)
        if count == 0 { areErrorsOpen = false }
        guard count > 0 else { return }
        errorTail = (errorTail + buffer[..<count]).suffix(Self.diagnosticBytesMax)
    }
}
