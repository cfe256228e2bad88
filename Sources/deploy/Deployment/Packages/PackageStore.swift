// The package files that a host keeps, and their installation with apt.

import DeployCore

/// The package files kept on a host for rollbacks. Files downloaded from apt are kept too, since a repository may drop
/// old versions. Given a build with variants, each method uses the variant for this host.
public struct PackageStore {
    private static let root = HostPaths.deployment + "/packages"

    private let session: HostSession
    private let apt: Apt

    public init(_ session: HostSession) { (self.session, apt) = (session, Apt(session: session)) }

    /// Returns the path at which a host keeps the package `name`. `build` must be that host's variant
    /// (`PackageBuild.variant(for:)`).
    static func path(_ name: String, of build: PackageBuild) -> String {
        "\(root)/\(build.id)/\(name).deb"
    }

    /// Installs packages of the distribution. `SYSTEMD_OFFLINE` keeps their scripts from starting or restarting units.
    public func installFromApt(_ names: [String]) throws(DeployError) {
        guard !names.isEmpty else { return }
        try apt.run(
            "install \(names.joined(separator: ", "))", "SYSTEMD_OFFLINE=1 apt_install -- \(names)")
    }

    /// Downloads from apt the package files that the host does not have yet. Files downloaded before the host's
    /// distribution changed are replaced too, unless apt no longer offers this version.
    func downloadMissing(_ names: [String], of build: PackageBuild) throws(DeployError) {
        try apt.run(
            "get version \(build.version) from apt",
            """
            [ -d "$RK_STATE" ] || install -d -m 700 "$RK_STATE"
            store=\(Self.root)/\(try variant(of: build).id)
            platform=$(. /etc/os-release; echo "${ID-}-${VERSION_ID-}")
            trap 'rm -rf "$store/partial"' EXIT
            for name in \(names); do
                origin=$(cat "$store/$name.platform" 2>/dev/null) || origin=$platform
                [ ! -f "$store/$name.deb" ] || [ "$origin" != "$platform" ] || continue
                mkdir -p "$store/partial"
                cd "$store/partial"
                apt_download "$name"=\(build.version) || { [ -f "$store/$name.deb" ] && continue; exit 1; }
                sync "$name"_*.deb
                mv "$name"_*.deb "$store/$name.deb"
                echo "$platform" >"$store/$name.platform"
            done
            """)
    }

    func verify(_ names: [String], of build: PackageBuild) throws(DeployError) {
        try session.require(
            "use the packages of \(build.version)",
            """
            cd \(Self.root)/\(try variant(of: build).id)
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
        try apt.run(
            "resolve the dependencies of \(build.version)",
            "is_interrupted || apt_install --download-only \(arguments(names, try variant(of: build)))"
        )
    }

    func install(_ names: [String], of build: PackageBuild) throws(DeployError) {
        let own = try variant(of: build)
        try session.setState(PackageBuild.stateKey, PackageBuild.installing)
        // apt cannot replace a half-installed package with an older one.
        let files = names.map { Self.path($0, of: own) }
        try apt.run(
            "install \(build.version)",
            "repair --install \(files); apt_install \(arguments(names, own))")
        if !build.variants.isEmpty {
            try session.setState(
                PackageBuild.relativesKey, build.digests.sorted().joined(separator: " "))
        }
        try session.setState(PackageBuild.stateKey, own.id)
    }

    func removeAll(except builds: [PackageBuild]) throws(DeployError) {
        var kept: [String] = []
        for build in builds { kept += ["!", "-name", try variant(of: build).id] }
        try session.require(
            "remove old package files",
            "[ ! -d \(Self.root) ] || find \(Self.root) -mindepth 1 -maxdepth 1 \(kept) -exec rm -r {} +"
        )
    }

    private func variant(of build: PackageBuild) throws(DeployError) -> PackageBuild {
        build.variants.isEmpty ? build : build.variant(for: try session.systemFacts())
    }

    private func arguments(_ names: [String], _ build: PackageBuild) -> [String] {
        ["--reinstall", "--allow-downgrades"] + names.map { Self.path($0, of: build) }
    }
}
