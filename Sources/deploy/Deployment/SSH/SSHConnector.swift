// Opens sessions on many hosts, without ever showing two prompts at once.

import DeployCore
import KVBase
import Threads

struct SSHConnector: Sendable {
    private let options: SSHOptions
    private let progress: HostProgress
    /// The last sudo password that worked. It is tried first on the next host, so that a shared password is typed once.
    private var acceptedPassword: Bytes?

    init(options: SSHOptions, progress: HostProgress) {
        self.options = options
        self.progress = progress
    }

    private enum Attempt {
        case finished(Result<HostSession, DeployError>)
        case needsPassword(SSHLogin)
        case needsTerminal
    }

    /// Opens a root session on each host: first on all in parallel without prompts, then one at a time on those that
    /// need a prompt. `report` gets each host's result at once, since an open session needs heartbeats.
    mutating func connect(
        _ targets: [SSHTarget],
        report: @escaping @Sendable (String, Result<HostSession, DeployError>) -> Void
    ) {
        let attempts = inParallel(targets, atOnce: options.parallelism) { [self] target in
            let attempt = progress.activity(target.name, "connecting") { self.attempt(target) }
            if case .finished(let result) = attempt { report(target.name, result) }
            return attempt
        }
        for (target, attempt) in zip(targets, attempts) {
            do throws(DeployError) {
                let login: SSHLogin
                switch attempt {
                case .finished: continue
                case .needsPassword(let waiting): login = waiting
                case .needsTerminal: login = try SSHLogin(target, options: options, prompts: true)
                }
                report(target.name, .success(try login.becomeRoot(password: password(for: login))))
            } catch {
                report(target.name, .failure(error))
            }
        }
    }

    private func attempt(_ target: SSHTarget) -> Attempt {
        let timeout = Instant.monotonic + .seconds(UInt64(options.connectSeconds))
        do {
            let login = try SSHLogin(target, options: options, prompts: false)
            if login.needsPassword { return .needsPassword(login) }
            return .finished(.success(try login.becomeRoot(password: nil)))
        } catch {
            // ssh exits with 255 for every failure. Only a timeout rules out that a prompt would help.
            let mayNeedPrompt = error.kind == .unreachable && Instant.monotonic < timeout
            return options.mayPrompt && mayNeedPrompt ? .needsTerminal : .finished(.failure(error))
        }
    }

    private mutating func password(for login: SSHLogin) throws(DeployError) -> Bytes? {
        guard login.needsPassword else { return nil }
        var rejected: [Bytes] = []
        var candidate = acceptedPassword
        while rejected.count < 3 {
            guard let password = candidate ?? options.sudoPassword(login.target.name),
                !rejected.contains(password)
            else { break }
            if try login.accepts(password) {
                acceptedPassword = password
                return password
            }
            rejected.append(password)
            candidate = nil
        }
        return nil
    }
}
