// The package files that a host keeps, and their installation with apt.

import DeployCore
import KVBase

/// The package files kept on a host for rollbacks. Those from apt are kept too, since a repository
/// may drop old versions.
public struct PackageStore {
    private static let root = HostPaths.deployment + "/packages"
    private static let timeout = Nanoseconds.seconds(1_800)

    /// Defines `apt_install ARGUMENT...`. It waits for dpkg's lock, completes an interrupted dpkg run, and
    /// refreshes the package lists only if the first attempt fails. needrestart must not restart daemons.
    /// The second attempt is less quiet, so that apt names missing dependencies.
    private static let apt: Script = #"""
        export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 APT_LISTCHANGES_FRONTEND=none
        apt() { apt-get -qq -o DPkg::Lock::Timeout=300 -o APT::Sandbox::User=root -o Dpkg::Use-Pty=0 "$@" >&2; }
        is_interrupted() {
            [ -n "$(ls -A /var/lib/dpkg/updates)" ] || grep -qE '^Status: .* (half-|unpacked)' /var/lib/dpkg/status
        }
        repair() {
            is_interrupted || return 0
            apt check 2>/dev/null || true
            dpkg --force-confdef --force-confold "$@" >&2 || true
        }
        attempt() {
            repair --configure -a
            apt install --yes --fix-broken --no-remove --no-install-recommends \
                -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$@"
        }
        apt_install() { attempt "$@" || { apt update || true; attempt -q=1 "$@"; }; }
        """#

    private let session: HostSession

    public init(_ session: HostSession) { self.session = session }

    static func path(_ name: String, of build: PackageBuild) -> String {
        "\(root)/\(build.id)/\(name).deb"
    }

    /// Installs packages of the distribution. `SYSTEMD_OFFLINE` keeps their scripts from starting or restarting units.
    public func installFromApt(_ names: [String]) throws(DeployError) {
        guard !names.isEmpty else { return }
        try run(
            "install \(names.joined(separator: ", "))", "SYSTEMD_OFFLINE=1 apt_install -- \(names)")
    }

    func downloadMissing(_ names: [String], of build: PackageBuild) throws(DeployError) {
        try run(
            "get version \(build.version) from apt",
            """
            [ -d "$RK_STATE" ] || install -d -m 700 "$RK_STATE"
            store=\(Self.root)/\(build.id)
            trap 'rm -rf "$store/partial"' EXIT
            for name in \(names); do
                [ ! -f "$store/$name.deb" ] || continue
                mkdir -p "$store/partial"
                cd "$store/partial"
                wanted=$name=\(build.version)
                apt download "$wanted" 2>/dev/null || { apt update || true; apt download "$wanted"; }
                sync "$name"_*.deb
                mv "$name"_*.deb "$store/$name.deb"
            done
            """)
    }

    func verify(_ names: [String], of build: PackageBuild) throws(DeployError) {
        try run(
            "use the packages of \(build.version)",
            """
            cd \(Self.root)/\(build.id)
            for name in \(names); do
                found=$(dpkg-deb --show --showformat '${Package} ${Version}' "$name.deb")
                [ "$found" = "$name "\(build.version) ] || { echo "the file for $name contains $found" >&2; exit 1; }
            done
            """)
    }

    /// Downloads the packages' dependencies to the host. Throws if the packages are on hold or cannot be installed, for
    /// example because they were built for another Debian release.
    func fetchDependencies(_ names: [String], of build: PackageBuild) throws(DeployError) {
        let held = try session.require("list held packages", "apt-mark showhold \(names)").split(
            separator: "\n")
        guard held.isEmpty else {
            throw DeployError(
                .refused, host: session.name,
                "packages are on hold; run: apt-mark unhold " + held.joined(separator: " "))
        }
        try run(
            "resolve the dependencies of \(build.version)",
            "is_interrupted || apt_install --download-only \(arguments(names, build))")
    }

    func install(_ names: [String], of build: PackageBuild) throws(DeployError) {
        try session.setState(PackageBuild.stateKey, PackageBuild.installing)
        // apt cannot replace a half-installed package with an older one.
        let files = names.map { Self.path($0, of: build) }
        try run(
            "install \(build.version)",
            "repair --install \(files); apt_install \(arguments(names, build))")
        try session.setState(PackageBuild.stateKey, build.id)
    }

    func removeAll(except builds: [PackageBuild]) throws(DeployError) {
        let kept = builds.flatMap { ["!", "-name", $0.id] }
        try session.require(
            "remove old package files",
            "[ ! -d \(Self.root) ] || find \(Self.root) -mindepth 1 -maxdepth 1 \(kept) -exec rm -r {} +"
        )
    }

    private func arguments(_ names: [String], _ build: PackageBuild) -> [String] {
        ["--reinstall", "--allow-downgrades"] + names.map { Self.path($0, of: build) }
    }

    private func run(_ action: String, _ script: Script) throws(DeployError) {
        try session.require(action, Script(lines: [Self.apt, script]), timeout: Self.timeout)
    }
}
