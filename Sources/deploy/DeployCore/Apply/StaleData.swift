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
    /// The state of the hosts as it will be once `steps` have renamed the directories.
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

    /// Returns whether the daemon's stale data directories can be renamed. False if the daemon is running, since it may
    /// belong to another cluster, or if one of the directories is a mount point.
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
    /// Updates these facts as if the directory and its contents were gone. The facts about its file system stay.
    mutating func forget(directory path: String) {
        func isWithin(_ other: String) -> Bool { other == path || other.hasPrefix(path + "/") }
        files = files.filter { !isWithin($0.key) }
        for key in directories.keys.filter(isWithin) {
            directories[key]?.exists = false
            directories[key]?.isEmpty = true
        }
    }
}
