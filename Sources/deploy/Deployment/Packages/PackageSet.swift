// One build of Rangekeeper's packages, and how it gets onto a host.

import DeployCore

public struct PackageSet: Sendable {
    public let build: PackageBuild
    /// The local directory of packages, or nil if the hosts have kept the files or get them from apt.
    private let directory: PackageDirectory?

    public init(_ source: Topology.PackageSource) throws(DeployError) {
        switch source {
        case .directory(let path):
            let found = try PackageDirectory(path)
            (directory, build) = (found, found.build)
        case .version(let version):
            guard let valid = PackageBuild(version: version) else {
                throw DeployError(.refused, "'\(version)' is not a package version")
            }
            (directory, build) = (nil, valid)
        }
    }

    init(kept build: PackageBuild) { (directory, self.build) = (nil, build) }

    public var version: String { build.version }

    /// Throws if the directory lacks one of the packages for the system's distribution and architecture.
    public func require(_ names: [String], on system: SystemFacts) throws(DeployError) {
        for name in names { _ = try directory?.file(name, for: system) }
    }

    /// Returns whether the packages come from a local directory that has no subdirectory for the system's distribution,
    /// so that the system gets the top-level files.
    func usesCommonFiles(on system: SystemFacts) -> Bool {
        directory?.hasSubdirectory(for: system) == false
    }

    /// Installs the packages, but keeps edited settings and restarts nothing. Packages that are not Rangekeeper's come
    /// from apt.
    public func install(_ names: [String], on session: HostSession, progress: HostProgress)
        throws(DeployError)
    {
        let own = names.filter(PackageBuild.packageNames.contains)
        let store = PackageStore(session)
        if !own.isEmpty {
            try stage(own, on: session, progress: progress)
            try store.install(own, of: build)
        }
        try store.installFromApt(names.filter { !own.contains($0) })
    }

    /// Uploads the package files to the host, or downloads them there from apt, and verifies them without installing.
    func stage(_ names: [String], on session: HostSession, progress: HostProgress)
        throws(DeployError)
    {
        let store = PackageStore(session)
        if let directory {
            let host = try session.systemFacts()
            try require(names, on: host.system)
            for name in names {
                try session.upload(
                    localFile: directory.file(name, for: host.system),
                    to: PackageStore.path(name, of: build.variant(for: host))
                ) { sent, total in
                    progress.update(
                        session.name, "uploading \(name): \(sent * 100 / max(total, 1)) %")
                }
            }
            progress.update(session.name, "")
        } else {
            try store.downloadMissing(names, of: build)
        }
        try store.verify(names, of: build)
    }
}
