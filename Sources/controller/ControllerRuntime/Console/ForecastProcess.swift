import CConsole
import ControllerCore
import EventLoop
import Glibc
import KVBase
import Synchronization

/// A flag, shared between threads, that cancels a forecast when a newer request supersedes it.
final class ForecastCancellation: Sendable {
    let isWithdrawn = Atomic(false)
}

/// Runs forecasts in a child process. A forecast runs a whole controller on input from any viewer, and a crash or hang
/// there must not affect the active controller.
enum ForecastProcess {
    /// The timeout of a forecast, including its time in the queue. It is shorter than `ConsoleService.timeout`, so that
    /// the caller learns the reason.
    static let timeout = Nanoseconds.seconds(140)
    /// The most bytes of the child's standard error that are kept for an error message.
    private static let errorBytesMax = 300

    /// The time between two checks for cancellation.
    private static let pollInterval = Nanoseconds.milliseconds(200)

    /// Runs a forecast in a child process, and returns its response as JSON. Blocks, and leaves the calling thread at
    /// the lowest scheduling priority.
    static func run(
        _ order: ForecastOrder, for cancellation: ForecastCancellation, until deadline: Instant,
        about copy: () throws(DatabaseError) -> ClusterCopy
    ) throws(DatabaseError) -> Bytes {
        // This affects only this thread and the child, which inherits it, so that the loop and the logs come first.
        _ = setpriority(__priority_which_t(PRIO_PROCESS.rawValue), 0, 19)
        try check(cancellation, deadline)
        var writer = ByteWriter()
        writer.write(AdminJSON.encode(order))
        writer.write(try copy().encode())

        var child = rangekeeper_child()
        let error = rangekeeper_start_child("kvcontrollerd", ForecastChild.argument, &child)
        guard error == 0 else {
            throw failure(
                "cannot start the simulation process: \(String(cString: strerror(error)))")
        }
        defer { for end in [child.input, child.output, child.error] { close(end) } }
        let streams: (output: Bytes, errorText: Bytes)
        do throws(DatabaseError) {
            streams = try exchange(writer.take(), with: child, for: cancellation, until: deadline)
        } catch {
            kill(child.pid, SIGKILL)
            _ = end(of: child.pid)
            throw error
        }
        let ending = end(of: child.pid)
        let outcome = try? ByteReader.decode(streams.output) { (reader) throws(DatabaseError) in
            (error: try reader.readError(), answer: try reader.readBytes())
        }
        guard let outcome else {
            let line = streams.errorText.split(separator: UInt8(ascii: "\n")).first
            throw failure(
                "its process \(ending)"
                    + (line.map { ": " + String(decoding: $0, as: UTF8.self) } ?? ""))
        }
        if let error = outcome.error { throw error }
        return outcome.answer
    }

    private static func check(_ cancellation: ForecastCancellation, _ deadline: Instant)
        throws(DatabaseError)
    {
        if cancellation.isWithdrawn.load(ordering: .relaxed) {
            throw DatabaseError(
                .refused, "the forecast was superseded by a newer request from the same page")
        }
        guard EventLoop.monotonicNow() < deadline else {
            throw failure("the simulation timed out after \(timeout.count / 1_000_000_000) s")
        }
    }

    private static func failure(_ reason: String) -> DatabaseError {
        DatabaseError(
            .unavailable,
            "the forecast failed: \(reason). The cluster is not affected; to run the "
                + "simulation locally, use kvctl cluster whatif"
        )
    }

    /// Writes the child's input, and reads its output until it exits.
    private static func exchange(
        _ input: Bytes, with child: rangekeeper_child, for cancellation: ForecastCancellation,
        until deadline: Instant
    ) throws(DatabaseError) -> (output: Bytes, errorText: Bytes) {
        // `poll` passes over negative descriptors.
        var pipes = [
            pollfd(fd: child.input, events: Int16(POLLOUT), revents: 0),
            pollfd(fd: child.output, events: Int16(POLLIN), revents: 0),
            pollfd(fd: child.error, events: Int16(POLLIN), revents: 0),
        ]
        var (rest, output, errorText) = (input[...], Bytes(), Bytes())
        var buffer = Bytes(repeating: 0, count: 64 << 10)
        func drain(_ pipe: inout pollfd) -> ArraySlice<UInt8> {
            guard pipe.revents != 0 else { return [] }
            let count = buffer.withUnsafeMutableBytes { read(pipe.fd, $0.baseAddress, $0.count) }
            if count == 0 || count < 0 && !isPassing(errno) { pipe.fd = -1 }
            return buffer[..<max(count, 0)]
        }
        while pipes[1].fd >= 0 || pipes[2].fd >= 0 {
            try check(cancellation, deadline)
            guard poll(&pipes, 3, Int32(pollInterval.millisecondsRoundedUp)) >= 0 else {
                if isPassing(errno) { continue }
                throw failure(
                    "cannot wait for the simulation process: \(String(cString: strerror(errno)))")
            }
            if pipes[0].revents != 0 {
                let count = rest.withUnsafeBytes { write(child.input, $0.baseAddress, $0.count) }
                let isGone = count < 0 && !isPassing(errno)
                rest = rest.dropFirst(max(count, 0))
                if isGone || rest.isEmpty { pipes[0].fd = -1 }
            }
            output += drain(&pipes[1])
            let remaining = errorBytesMax - errorText.count
            errorText += drain(&pipes[2]).prefix(remaining)
            guard output.count <= Limits.responseBytesMax else {
                throw failure("the simulation output exceeds \(Limits.responseBytesMax) bytes")
            }
        }
        return (output, errorText)
    }

    private static func isPassing(_ error: Int32) -> Bool { error == EINTR || error == EAGAIN }

    /// Waits for the child, and describes how it ended.
    private static func end(of pid: pid_t) -> String {
        var status: Int32 = 0
        while waitpid(pid, &status, 0) < 0 {
            // If the controller was started with SIGCHLD ignored, the kernel has already reaped the child.
            guard errno == EINTR else { return "ended" }
        }
        let signal = status & 0x7F
        return signal == 0
            ? "ended with code \(status >> 8 & 0xFF)"
            : "was ended by signal \(signal) (\(String(cString: strsignal(signal))))"
    }
}
