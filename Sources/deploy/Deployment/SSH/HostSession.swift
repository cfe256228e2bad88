// Runs scripts as root on one host, over one SSH connection.

import DeployCore
import KVBase
import Synchronization
import Threads

public struct CommandResult: Sendable {
    public var status: Int
    public var output: Bytes
    /// The last 16 KiB of the script's standard error.
    public var errors: String

    /// Standard output without its final newline.
    public var text: String {
        String(decoding: output.dropLast(output.last == 0x0A ? 1 : 0), as: UTF8.self)
    }

    /// The last lines of standard error, for an error message. Standard output is not used: it may contain secrets.
    public var cause: String {
        let lines = Self.lastLines(of: Bytes(errors.utf8), count: 12)
        return lines.isEmpty ? "exit status \(status)" : lines.joined(separator: "\n  ")
    }

    static func lastLines(of bytes: Bytes, count: Int) -> [String] {
        bytes.split { $0 == 0x0A || $0 == 0x0D }.suffix(count)
            .map { String(decoding: $0, as: UTF8.self) }
    }
}

/// A root shell on one host over SSH, which runs scripts one after another. A lost session is never reopened, because
/// the deployment lock that it held is gone.
public final class HostSession: Sendable {
    /// The time allowed for sending a request, and again for receiving its response.
    private static let transferTime = Nanoseconds.seconds(90)

    public let name: String
    /// The progress display, for waits that arise in the middle of a step, such as for apt's lock.
    let progress: HostProgress
    private let process: Mutex<SSHProcess>
    private let loss = Mutex<DeployError?>(nil)

    init(name: String, process: SSHProcess, progress: HostProgress) {
        self.name = name
        self.progress = progress
        self.process = Mutex(process)
    }

    public var isConnected: Bool { failure == nil }

    /// Why the session has ended, or nil while it is connected.
    var failure: DeployError? { loss.withLock { $0 } }

    /// Runs a script on the host, and returns its exit status and output; a nonzero status does not throw. After
    /// `timeout`, the script and its children are killed and this throws, but the session remains usable.
    public func run(
        _ script: Script, input: Bytes = [], timeout: Nanoseconds = .seconds(60)
    ) throws(DeployError) -> CommandResult {
        // A process that the script leaves behind must not keep the lock.
        try runWithLockFile("exec 9>&-; \(script)", input: input, timeout: timeout)
    }

    /// Runs a script on the host and returns its standard output. Throws "cannot `action`" unless it exits with 0.
    @discardableResult
    public func require(
        _ action: String, _ script: Script, input: Bytes = [], timeout: Nanoseconds = .seconds(60)
    ) throws(DeployError) -> String {
        do throws(DeployError) {
            let result = try run(script, input: input, timeout: timeout)
            guard result.status == 0 else { throw DeployError(.failed, result.cause) }
            return result.text
        } catch {
            throw DeployError(error.kind, host: name, "cannot \(action): \(error.message)")
        }
    }

    func runWithLockFile(
        _ script: Script, input: Bytes = [], timeout: Nanoseconds = .seconds(60)
    ) throws(DeployError) -> CommandResult {
        guard input.count <= CommandLoop.inputBytesMax else {
            throw DeployError(
                .refused, host: name, "the input exceeds \(CommandLoop.inputBytesMax) bytes")
        }
        let seconds = max(timeout.wholeSeconds, 1)
        let header = "\(seconds) \(script.source.utf8.count) \(input.count)\n"
        let request = Bytes((header + script.source).utf8) + input
        let result = try process.withLock { (process) throws(DeployError) -> CommandResult? in
            do throws(SSHProcess.Interruption) {
                try process.send(request, by: .monotonic + Self.transferTime)
                let time = Nanoseconds.seconds(seconds + CommandLoop.killSeconds)
                return try Self.response(from: process, by: .monotonic + time + Self.transferTime)
            } catch {
                throw end(process, after: error)
            }
        }
        guard let result else {
            throw DeployError(.timeout, host: name, "timed out after \(seconds) s")
        }
        return result
    }

    /// Keeps the session from expiring. It does nothing while a script runs, because the host expects no heartbeat
    /// then.
    func sendHeartbeat() {
        process.withLockIfAvailable { process in
            do throws(SSHProcess.Interruption) {
                try process.send([0x0A], by: .monotonic + .seconds(5))
            } catch {
                end(process, after: error)
            }
        }
    }

    /// Closes the SSH session, waiting up to 3 s for the host to release the deployment lock for the next command.
    func close() {
        process.withLock { _ = end($0, after: .closed) }
    }

    /// Reads the result of a script from the host, or returns nil if the script timed out.
    private static func response(
        from process: SSHProcess, by deadline: Instant
    ) throws(SSHProcess.Interruption) -> CommandResult? {
        let fields = try process.readLine(by: deadline).split(separator: " ").map { Int($0) ?? -1 }
        guard fields.count == 4, 0...CommandLoop.outputBytesMax ~= fields[2],
            0...CommandLoop.errorBytesMax ~= fields[3]
        else { throw .malformed }
        let output = try process.read(fields[2], by: deadline)
        let errors = String(decoding: try process.read(fields[3], by: deadline), as: UTF8.self)
        return fields[1] == 0
            ? CommandResult(status: fields[0], output: output, errors: errors) : nil
    }

    @discardableResult
    private func end(_ process: SSHProcess, after cause: SSHProcess.Interruption) -> DeployError {
        if let failure { return failure }
        process.close(waiting: cause == .closed ? .seconds(3) : .zero)
        let summary =
            switch cause {
            case .closed: "the SSH connection was lost"
            case .timedOut: "the host stopped responding"
            case .malformed: "the host sent a malformed or oversized response"
            }
        let detail = process.takeDiagnostics()
        let error = DeployError(
            .unreachable, host: name, detail.isEmpty ? summary : "\(summary): \(detail)")
        loss.withLock { $0 = error }
        return error
    }
}
