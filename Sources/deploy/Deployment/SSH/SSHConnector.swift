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

    typealias Report = @Sendable (String, Result<HostSession, DeployError>) -> Void

    private enum Attempt {
        case finished(Result<HostSession, DeployError>)
        case needsPassword(SSHLogin)
        /// The login failed before its timeout, so it may have been refused. Allowing prompts might make it succeed,
        /// and a jump host may count it as a failed login from this machine.
        case rejected(SSHLogin.Failure)
    }

    /// A host whose login is postponed until prompts can be shown, one host at a time.
    private struct Postponed {
        var target: SSHTarget
        /// The index of the host's `SSHRoute` among the routes of this `connect` call.
        var route: Int
        /// The host's open SSH login if only the sudo password is missing, or nil if the login must be repeated with
        /// prompts.
        var login: SSHLogin?
    }

    /// Opens a root session on each host: first without prompts and in parallel, as far as their `SSHRoute` allows, then
    /// one at a time with prompts. `report` gets each host's result at once, since an open session needs heartbeats.
    mutating func connect(_ targets: [SSHTarget], report: @escaping Report) {
        let postponed = connectWithoutPrompts(targets, report: report)
        var refusals: [Int: DeployError] = [:]
        for host in targets.flatMap({ target in postponed.filter { $0.target == target } }) {
            let name = host.target.name
            if host.login == nil, let refusal = refusals[host.route] {
                report(name, .failure(Self.skipping(host.target, after: refusal)))
                continue
            }
            do throws(SSHLogin.Failure) {
                let login =
                    if let waiting = host.login { waiting } else {
                        try SSHLogin(host.target, options: options, prompts: true)
                    }
                report(name, becomeRoot(login))
            } catch {
                if error.isRefusedByJumpHost { refusals[host.route] = error.error }
                report(name, .failure(error.error))
            }
        }
    }

    private func connectWithoutPrompts(_ targets: [SSHTarget], report: @escaping Report)
        -> [Postponed]
    {
        var routes = SSHRoute.routes(to: targets, options: options)
        var postponed: [Postponed] = []
        while true {
            let batch = routes.indices.flatMap { route in
                routes[route].takeNext().map { ($0, route) }
            }
            guard !batch.isEmpty else { return postponed }
            let attempts = inParallel(batch.map(\.0), atOnce: options.parallelism) {
                [self] target in
                let attempt = progress.activity(target.name, "connecting") { self.attempt(target) }
                if case .finished(let result) = attempt { report(target.name, result) }
                return attempt
            }
            for ((target, route), attempt) in zip(batch, attempts) {
                switch attempt {
                case .finished: routes[route].open()
                case .needsPassword(let login):
                    routes[route].open()
                    postponed.append(Postponed(target: target, route: route, login: login))
                case .rejected where options.mayPrompt:
                    // Postpone the route's other hosts too: with prompts allowed, they cause no failed login, and ask
                    // only if they must.
                    postponed += ([target] + routes[route].takeAll()).map {
                        Postponed(target: $0, route: route)
                    }
                case .rejected(let failure):
                    report(target.name, .failure(failure.error))
                    guard failure.isRefusedByJumpHost else { continue }
                    for other in routes[route].takeAll() {
                        report(other.name, .failure(Self.skipping(other, after: failure.error)))
                    }
                }
            }
        }
    }

    private func attempt(_ target: SSHTarget) -> Attempt {
        let timeout = Instant.monotonic + .seconds(UInt64(options.connectSeconds))
        do throws(SSHLogin.Failure) {
            let login = try SSHLogin(target, options: options, prompts: false)
            if login.needsPassword { return .needsPassword(login) }
            return .finished(
                Result { () throws(DeployError) in
                    try login.becomeRoot(password: nil, progress: progress)
                })
        } catch {
            // ssh exits with 255 for every failure. Only a timeout rules out that a login was refused.
            let isEarly = error.error.kind == .unreachable && Instant.monotonic < timeout
            return isEarly ? .rejected(error) : .finished(.failure(error.error))
        }
    }

    private static func skipping(_ target: SSHTarget, after refusal: DeployError) -> DeployError {
        DeployError(
            .unreachable, host: target.name,
            "not tried, because its jump host has refused the login for \(refusal.host ?? "another host")"
        )
    }

    private mutating func becomeRoot(_ login: SSHLogin) -> Result<HostSession, DeployError> {
        do throws(DeployError) {
            let password = try password(for: login)
            return .success(try login.becomeRoot(password: password, progress: progress))
        } catch {
            return .failure(error)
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
