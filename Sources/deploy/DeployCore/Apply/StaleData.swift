// The data that a removed daemon has left on its host, which keeps it from joining again.

extension ApplySituation {
    func hasStaleData(_ hosted: HostedDaemon) -> Bool {
        observed.cluster != nil && !cluster.contains(hosted.daemon) && !hosted.daemon.usesEtcd
            && hosted.member?.phase != .joining && hosted.facts.hasData(of: hosted.daemon)
    }
}

/// The directories that `--rejoin` renames, so that their daemons can join empty.
struct StaleDirectories {
    private(set) var steps: [ApplyStep] = []
    /// The observation as it will be after `steps`.
    private(set) var observed: ApplyObservation

    init(_ situation: ApplySituation) {
        observed = situation.observed
        for hosted in situation.daemons
        where situation.options.rejoining.contains(hosted.host.name)
            && situation.hasStaleData(hosted) && Self.canSetAside(hosted)
        {
            for path in Self.used(by: hosted) { setAside(path, on: hosted.host.name) }
        }
    }

    /// A running daemon may belong to another cluster, and a mount point cannot be renamed.
    static func canSetAside(_ hosted: ApplySituation.HostedDaemon) -> Bool {
        !ManagedService(hosted.daemon).isStarted(on: hosted.facts)
            && !used(by: hosted).contains {
                hosted.facts.directories[$0]?.mountPoint.split(separator: "/")
                    == $0.split(separator: "/")
            }
    }

    private static func used(by hosted: ApplySituation.HostedDaemon) -> [String] {
        zip(hosted.daemon.disks, hosted.daemon.storageDirectories)
            .filter { hosted.facts.directories[$1]?.isEmpty == false }.map(\.0)
    }

    private mutating func setAside(_ path: String, on host: String) {
        steps.append(ApplyStep(stage: .install, action: .host(host, .setAside(path))))
        observed.hosts[host]?.forget(directory: path)
    }
}

extension HostFacts {
    /// Makes the directory and its contents missing, and keeps the facts of their file system.
    mutating func forget(directory path: String) {
        func isWithin(_ other: String) -> Bool { other == path || other.hasPrefix(path + "/") }
        files = files.filter { !isWithin($0.key) }
        for key in directories.keys.filter(isWithin) {
            directories[key]?.exists = false
            directories[key]?.isEmpty = true
        }
    }
}
