import Cryptography
import DeployCore
import Glibc
import KVBase
import Threads

/// Keeps two deployment commands from changing the same hosts. It is an flock(2) held by each host's SSH session, so it
/// is never stale. The lock file has three lines: the run's ID, its session directory, and a description of the holder.
struct DeploymentLock: Sendable {
    private enum Outcome: Int {
        case acquired = 0
        case held = 10
        /// The kvctl that holds the lock has disconnected, but its last script is still running on the host.
        case abandoned = 11
    }

    /// How long to wait for an abandoned lock. It is enough for a package installation to finish.
    private static let abandonedWaitMax = Nanoseconds.seconds(900)

    private let runID = hex(SecureRandom.number())
    private let holder: String
    private let progress: HostProgress

    init(command: String, progress: HostProgress) {
        var machine = [CChar](repeating: 0, count: 256)
        gethostname(&machine, machine.count - 1)
        let host = String(
            decoding: machine.prefix { $0 != 0 }.map(UInt8.init(truncatingIfNeeded:)), as: UTF8.self
        )
        let user = getpwuid(getuid()).map { String(cString: $0.pointee.pw_name) } ?? "\(getuid())"
        holder = "\(user)@\(host) (kvctl cluster \(command), process \(getpid()))"
        self.progress = progress
    }

    /// Takes the deployment lock on each host, and throws if another command holds it. `sessions` must be sorted, so
    /// that one of two simultaneous commands wins. A host whose connection is lost is skipped, because no script can
    /// run there any more.
    func acquire(on sessions: [HostSession]) throws(DeployError) {
        for session in sessions {
            do {
                try acquire(on: session)
            } catch {
                if session.isConnected { throw error }
            }
        }
    }

    private func acquire(on session: HostSession) throws(DeployError) {
        var result = try session.runWithLockFile(attempt)
        if Outcome(rawValue: result.status) == .abandoned {
            let deadline = Instant.monotonic + Self.abandonedWaitMax
            try progress.step(session.name, "waiting for the last step of an interrupted command") {
                () throws(DeployError) in
                while Outcome(rawValue: result.status) == .abandoned, Instant.monotonic < deadline {
                    result = try session.runWithLockFile(attempt)
                }
            }
        }
        switch Outcome(rawValue: result.status) {
        case .acquired: return
        case .held, .abandoned:
            throw DeployError(
                .locked, host: session.name, "locked by \(result.text); retry when it has finished")
        case nil: throw DeployError(.failed, host: session.name, "cannot lock: \(result.cause)")
        }
    }

    /// The script that tries to lock one host, and exits with an `Outcome`. It waits briefly, because a host learns of
    /// a killed kvctl with a delay. It also succeeds if this run holds the lock already, which means that the topology
    /// lists the machine twice; the host checks report that.
    private var attempt: Script {
        """
        if ! flock -w 3 9; then
            mapfile -t holder <"$RK_LOCK"
            [ "${holder[0]-}" != \(runID) ] || exit 0
            echo "${holder[2]-another process}"
            [ ! -e "${holder[1]-}/disconnected" ] || exit \(Outcome.abandoned.rawValue)
            flock -w 1 9 || exit \(Outcome.held.rawValue)
        fi
        printf '%s\\n' \(runID) "$RK_SESSION" \(holder)" since $(date -u '+%F %T UTC')" >"$RK_LOCK"
        """
    }
}
