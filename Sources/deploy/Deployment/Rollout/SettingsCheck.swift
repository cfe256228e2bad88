// Has a daemon's program validate its settings before the daemon is stopped.

import DeployCore
import KVBase

extension HostSession {
    /// The exit code with which a daemon rejects its settings (`EX_CONFIG`).
    private static let invalidSettings = 78

    func checkSettings(of daemon: Topology.Daemon) throws(DeployError) {
        try require("validate the settings of \(daemon.name)", "root=; \(Self.check(daemon))")
    }

    /// Has the daemon's program validate the text of a settings file and credential files (by name) before they are
    /// installed. Throws if it rejects them.
    func checkSettings(_ settings: String, credentials: [String: Bytes], of daemon: Topology.Daemon)
        throws(DeployError)
    {
        let file = "\(daemon.role).ini"
        var input = Bytes()
        for (name, content) in credentials.merging(
            [file: Bytes(settings.utf8)], uniquingKeysWith: { $1 })
        {
            input += "\(name) ".utf8
            Base64.append(content, to: &input)
            input += "\n".utf8
        }
        try require(
            "use the new settings of \(daemon.name)", "root=; \(Self.check(daemon, file: file))",
            input: input)
    }

    /// Validates the daemon's installed settings with the program of `build`, unpacked from the package file kept on
    /// the host. That program may be unable to run before it is installed, so this throws only if it rejects the
    /// settings or the daemon's store. `isOffline` says that the daemon will start with `upgrade.offline`.
    func checkSettings(of daemon: Topology.Daemon, against build: PackageBuild, isOffline: Bool)
        throws(DeployError)
    {
        let allowance: Script =
            isOffline && daemon.role != .router ? "export \(daemon.offlineUpgradeVariable)" : ":"
        let result = try run(
            """
            root=$RK_STATE/unpacked
            trap 'rm -rf "$root"' EXIT
            dpkg-deb --extract \(PackageStore.path(daemon.role.program, of: build)) "$root"
            \(allowance)
            \(Self.check(daemon))
            """)
        guard result.status == Self.invalidSettings else { return }
        throw DeployError(
            .refused, host: name,
            "version \(build.version) rejects the settings of \(daemon.name): \(result.cause)")
    }

    /// Returns the script that runs the daemon's `--check-config` on `file` or its installed settings, with its unit's
    /// credentials and variables. Each line of input, `NAME BASE64`, adds or replaces a file among the credentials.
    private static func check(_ daemon: Topology.Daemon, file: String? = nil) -> Script {
        """
        shopt -s nullglob
        program=\(daemon.role.program)
        pid=$(systemctl show --value -p MainPID -- \(daemon.unit))
        while read -rd '' variable; do export "$variable"; done < <(grep -zs '^KV' "/proc/$pid/environ")
        export CREDENTIALS_DIRECTORY=$(mktemp -d -p "$RK_SESSION")
        for file in /run/credentials/\(daemon.unit)/* \(HostPaths.credentials)/"$program".*; do
            name=${file##*/} && name=${name#"$program".} && name=${name#\(daemon.name).}
            ln -sf "$file" "$CREDENTIALS_DIRECTORY/$name"
        done
        cd "$CREDENTIALS_DIRECTORY"
        while read -r name content; do
            rm -f "$name"
            (umask 077; printf %s "$content" | base64 -d >"$name")
        done
        STATE_DIRECTORY=\(daemon.stateDirectory) "$root/usr/sbin/$program" --check-config --config \(file ?? daemon.settingsPath)
        """
    }
}
