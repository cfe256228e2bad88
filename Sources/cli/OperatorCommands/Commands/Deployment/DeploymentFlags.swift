// What the `kvctl cluster` commands share: flags, the topology file, SSH sessions and exit codes.

import DeployCore
import Deployment
import Glibc
import TopologyFile

enum DeploymentFlags {
    static let file = Positional(name: "FILE", isRequired: false)
    static let fileSelectsCluster = "does not apply: the topology file selects the cluster"
    static let hosts = Flag.option("host", "NAME,...", "only on these hosts")
    static let dryRun = Flag.toggle("dry-run", "show the plan, and change nothing")

    static let ssh: [Flag] = [
        .option("ssh-config", "FILE", "use this SSH configuration instead of ~/.ssh/config"),
        .option("ssh-timeout", "TIME", "timeout for connecting to a host; default: 15s"),
        .option(
            "sudo-password-file", "FILE|-",
            "read the sudo password from a file instead of prompting"),
        .option("parallel", "N", "work on at most N hosts at once; default: 8"),
    ]
}

extension Invocation {
    var topologyPath: String { argument(0) ?? "cluster.yaml" }

    /// Writes `kvctl cluster` commands with the topology file and the SSH flags of this invocation.
    var clusterCommands: ClusterCommands { ClusterCommands(file: argument(0), sshFlags: sshFlags) }
}

extension Topology {
    init(_ invocation: Invocation) throws(Failure) {
        // Ignoring these would act on another cluster than the operator has in mind.
        try invocation.reject(["dir", "controllers"], DeploymentFlags.fileSelectsCluster)
        do {
            self = try TopologyFile.load(invocation.topologyPath, warn: invocation.warn)
            commands = invocation.clusterCommands
        } catch {
            throw Failure(.usage, error.description)
        }
    }
}

extension Fleet {
    /// Connects to `targets` over SSH, showing progress on standard error. Also installs a handler that exits on
    /// Ctrl-C.
    convenience init(_ invocation: Invocation, _ targets: [SSHTarget]) throws(Failure) {
        let options = try SSHOptions(invocation)
        // Exiting is safe at any point: each host finishes its running script, then releases its lock.
        signal(SIGINT) { _ in
            let text: StaticString = "\nkvctl: interrupted; run the command again to continue\n"
            _ = write(2, text.utf8Start, text.utf8CodeUnitCount)
            _exit(ExitCode.interrupted.rawValue)
        }
        let isTerminal = Terminal.errorIsTTY && getenv("TERM").map { String(cString: $0) } != "dumb"
        let progress = HostProgress(hosts: targets.map(\.name), isTerminal: isTerminal) {
            Terminal.say($0, live: $1)
        }
        self.init(
            connectingTo: targets, options: options, progress: progress,
            commands: invocation.clusterCommands)
    }
}

extension SSHOptions {
    init(_ invocation: Invocation) throws(Failure) {
        self.init()
        configFile = invocation.string("ssh-config")
        if let configFile, configFile != "none", access(configFile, R_OK) != 0 {
            throw invocation.usage(Failure.system("cannot read \(configFile)").message)
        }
        parallelism = try invocation.int("parallel", in: 1...256) ?? parallelism
        if let seconds = try invocation.seconds("ssh-timeout") {
            try invocation.require(1...3_600 ~= seconds, "--ssh-timeout must be from 1s to 1h")
            connectSeconds = Int(seconds.rounded(.up))
        }
        mayPrompt = Terminal.inputIsTTY || getenv("SSH_ASKPASS") != nil
        if let path = invocation.string("sudo-password-file") {
            let password = try PasswordInput.read(file: path)
            sudoPassword = { _ in password }
        } else if Terminal.inputIsTTY {
            sudoPassword = { host in
                let password = try? PasswordInput.prompt("sudo password on \(host): ")
                // The prompt reads Ctrl-C as a character.
                if password == nil { kill(getpid(), SIGINT) }
                return password
            }
        }
    }
}

extension Failure {
    init(_ error: DeployError) {
        let code: ExitCode =
            switch error.kind {
            case .unreachable: .unreachable
            case .unprivileged: .unauthenticated
            case .locked, .refused: .refused
            case .unhealthy: .unhealthy
            case .timeout: .timeout
            case .incompatible, .unauthenticated, .failed: .failure
            }
        self.init(code, error.description)
    }
}

/// Evaluates a deployment step, and converts its error to a `Failure`.
func deploying<Result>(_ body: @autoclosure () throws(DeployError) -> Result) throws(Failure)
    -> Result
{
    do throws(DeployError) {
        return try body()
    } catch {
        throw Failure(error)
    }
}
