// Turns an SSH connection into a root shell that runs the command loop.

import Cryptography
import DeployCore
import KVBase
import Threads

/// An SSH login as the configured user, before it becomes root. Each remote shell prints a random marker when it is
/// ready, and is sent nothing before that. Output before the marker, such as banners, is skipped.
struct SSHLogin: Sendable {
    struct Failure: Error {
        var error: DeployError
        var isRefusedByJumpHost = false
    }

    private enum Privilege: String {
        case root, sudo, password, missingSudo
    }

    /// How long an operator may take to answer ssh's prompts.
    private static let promptTime = Nanoseconds.seconds(300)

    let target: SSHTarget
    private let options: SSHOptions
    private let process: SSHProcess
    private let marker = "rangekeeper-" + hex(SecureRandom.number())
    private var privilege = Privilege.missingSudo

    init(_ target: SSHTarget, options: SSHOptions, prompts: Bool) throws(Failure) {
        self.target = target
        self.options = options
        // The login shell parses only this line, which means the same in sh, csh and fish.
        let command = "/bin/sh -c 'echo; echo \(marker); exec bash --norc -s'"
        do {
            process = try SSHProcess(
                options.arguments(for: target, prompts: prompts, command: command),
                prompts: prompts)
        } catch {
            throw Failure(
                error: DeployError(
                    .failed, host: target.name, "ssh (package openssh-client): \(error.message)"))
        }
        do throws(DeployError) {
            privilege = try logIn(prompts: prompts)
        } catch {
            throw Failure(
                error: error,
                isRefusedByJumpHost: SSHRoute.isRefusedByJumpHost(process.lastDiagnostics))
        }
    }

    /// Waits for the login shell, and returns how its user can become root.
    private func logIn(prompts: Bool) throws(DeployError) -> Privilege {
        try exchange([], or: .unreachable, within: prompts ? Self.promptTime : nil)
        process.takeDiagnostics()
        let response = try exchange(
            Self.line(
                """
                if [ "$(id -u)" = 0 ]; then echo \(marker)root
                elif ! command -v sudo >/dev/null; then echo \(marker)missingSudo
                elif sudo -n /bin/sh -c : </dev/null; then echo \(marker)sudo
                else echo \(marker)password; fi
                """), or: .unreachable)
        return Privilege(rawValue: response) ?? .missingSudo
    }

    var needsPassword: Bool { privilege == .password }

    /// Returns whether sudo accepts the password. It makes exactly one attempt, because repeated failures can lock the
    /// account.
    func accepts(_ password: Bytes) throws(DeployError) -> Bool {
        guard !password.contains(UInt8(ascii: "\n")) else { return false }
        process.takeDiagnostics()
        let test: Script = """
            IFS= read -r p; printf '%s\\n' "$p" | sudo -S -k -p '' /bin/sh -c :; echo \(marker)$?
            """
        return try exchange(Self.line(test) + password + Self.line(""), or: .unreachable) == "0"
    }

    /// Starts the root session. A `password` must have been verified by `accepts`.
    func becomeRoot(password: Bytes?, progress: HostProgress) throws(DeployError) -> HostSession {
        // Discards the password if sudo did not read it, so that it never runs as a command.
        let shell: Script = """
            while read -r l && [ "$l" != \(marker) ]; do :; done; echo; echo \(marker); exec bash --norc -s
            """
        let end = Self.line("\n\(marker)")
        switch (privilege, password) {
        case (.root, _): break
        case (.sudo, _):
            try exchange(
                Self.line("exec sudo -n /bin/sh -c \(shell.source)") + end, or: .unprivileged)
        case (.password, let password?):
            try exchange(
                Self.line("exec sudo -S -k -p '' /bin/sh -c \(shell.source)") + password + end,
                or: .unprivileged)
        case (.password, nil): throw refusal(process.takeDiagnostics())
        case (.missingSudo, _): throw refusal("sudo is not installed")
        }
        try exchange(Self.line(CommandLoop.script(marker: marker, options: options)), or: .failed)
        process.takeDiagnostics()
        return HostSession(name: target.name, process: process, progress: progress)
    }

    private func refusal(_ cause: String) -> DeployError {
        process.close(waiting: .seconds(1))
        return DeployError(.unprivileged, host: target.name, "cannot become root: \(cause)")
    }

    private static func line(_ script: Script) -> Bytes { Bytes((script.source + "\n").utf8) }

    /// Sends `request`, and returns the rest of the next line that starts with the marker.
    @discardableResult
    private func exchange(
        _ request: Bytes, or failure: DeployError.Kind, within time: Nanoseconds? = nil
    ) throws(DeployError) -> String {
        // Longer than ssh's own timeout, whose message is more specific.
        let time = time ?? .seconds(2 * UInt64(options.connectSeconds))
        let deadline = Instant.monotonic + time
        // A forced command or a nologin shell explains itself on standard output.
        var lastOutput = ""
        do throws(SSHProcess.Interruption) {
            try process.send(request, by: deadline)
            while true {
                let line = try process.readLine(by: deadline)
                if line.hasPrefix(marker) { return String(line.dropFirst(marker.count)) }
                if !line.isEmpty { lastOutput = String(line.prefix(200)) }
            }
        } catch {
            process.close(waiting: error == .closed ? .seconds(1) : .zero)
            let silence = error == .timedOut ? "no response in \(time.wholeSeconds) s" : ""
            let causes = [silence, process.takeDiagnostics(), lastOutput].filter { !$0.isEmpty }
            throw DeployError(
                failure, host: target.name,
                "cannot open a session on \(target.destination): "
                    + (causes.isEmpty ? "ssh exited" : causes.joined(separator: "; ")))
        }
    }
}

extension Nanoseconds {
    var wholeSeconds: UInt64 { (millisecondsRoundedUp + 999) / 1_000 }
}
