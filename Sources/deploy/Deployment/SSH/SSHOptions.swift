// Where and how to connect with the system's ssh.

import DeployCore
import KVBase

public struct SSHTarget: Hashable, Sendable {
    public var name: String
    /// The destination argument of `ssh`: `[user@]host`, an alias, or `ssh://user@host:port`.
    public var destination: String

    public init(name: String, destination: String) {
        self.name = name
        self.destination = destination
    }
}

extension Topology {
    public var sshTargets: [SSHTarget] {
        hosts.map { SSHTarget(name: $0.name, destination: $0.ssh) }
    }
}

public struct SSHOptions: Sendable {
    public var configFile: String?
    public var connectSeconds = 15
    /// The most hosts that are worked on at once. A jump host's sshd starts to drop connections at 10
    /// concurrent logins (`MaxStartups`).
    public var parallelism = 8
    /// Whether ssh may ask on the terminal for passwords, passphrases and unknown host keys.
    public var mayPrompt = false
    /// Returns the sudo password for a host, or nil if there is none. Never called concurrently.
    public var sudoPassword: @Sendable (_ host: String) -> Bytes? = { _ in nil }

    var program = "ssh"
    var runtimeDirectory = "/run"
    var stateDirectory = HostPaths.deployment
    /// How many seconds a session may be silent before the host ends it. That releases the deployment lock of an
    /// operator whose network has failed.
    var idleSeconds = 90

    public init() {}

    /// The command that prints ssh's effective settings for `target`, without connecting.
    func configurationQuery(for target: SSHTarget) -> [String] {
        [program, "-G"] + (configFile.map { ["-F", $0] } ?? []) + ["--", target.destination]
    }

    func arguments(for target: SSHTarget, prompts: Bool, command: String) -> [String] {
        var settings = [
            "ConnectTimeout=\(connectSeconds)", "ServerAliveInterval=\(connectSeconds)",
            "ServerAliveCountMax=2",
            // These are meant for interactive logins, and would fail here.
            "RemoteCommand=none", "ClearAllForwardings=yes",
        ]
        if !prompts { settings.append("BatchMode=yes") }
        var words = [program, "-T", "-x"]
        if let configFile { words += ["-F", configFile] }
        return words + settings.flatMap { ["-o", $0] } + ["--", target.destination, command]
    }
}
