/// What `apply` has put on one host. It is derived from the host's own records and not from the topology file, which
/// may be outdated, or no longer list the host. Files that `apply` never wrote are no part of it.
public struct Installation: Sendable {
    public let facts: HostFacts
    /// The files that `apply` has written, sorted.
    let files: [String]
    let services: [HostService]
    /// The controller addresses that the daemons' settings name.
    let controllers: Set<String>

    private static let settingsDirectory = "/etc/rangekeeper/"

    /// Derives the installation from the files in `facts`. `inventory` is the host's copy of the cluster inventory,
    /// which supplies the daemons whose settings files are gone.
    public init(_ facts: HostFacts, inventory: Inventory?) {
        self.facts = facts
        let files = facts.files.filter {
            [.deployed, .edited].contains($1.origin) && $0.hasPrefix("/etc/")
        }.keys.sorted()
        self.files = files
        var daemons: [Topology.Daemon] = []
        var controllers: Set<String> = []
        for path in files where path.hasPrefix(Self.settingsDirectory) && path.hasSuffix(".ini") {
            let instance = String(path.dropFirst(Self.settingsDirectory.count).dropLast(4))
            let role = DaemonRole(rawValue: instance) ?? .node
            let settings = facts.files[path]?.text.flatMap { DaemonSettings(role, text: $0) }
            let disks = settings?.list("data") ?? []
            daemons.append(
                Topology.Daemon(
                    role: role, name: role == .node ? instance : settings?["name"] ?? instance,
                    disks: disks.isEmpty ? nil : disks, settings: settings?.values ?? [:]))
            controllers.formUnion(settings?.list("controllers") ?? [])
            controllers.formUnion(settings.map { Array($0.peers.values) } ?? [])
        }
        for member in inventory?.members ?? []
        where member.host == facts.name
            && !daemons.contains(where: { $0.unit == member.daemon.unit })
        {
            daemons.append(member.daemon)
        }
        self.controllers = controllers
        services =
            daemons.map { HostService($0, on: facts.name) }
            + ManagedService.optionalUnits.map { HostService(unit: $0, on: facts.name) }
    }

    var daemons: [Topology.Daemon] { services.compactMap(\.daemon) }

    /// The directories that may hold data, including the directories of optional services whose units are gone.
    public var directories: [DataDirectory] {
        var result: [DataDirectory] = []
        func add(_ paths: [String], _ entries: [String]) {
            for path in paths where path.hasPrefix("/") {
                let directory = DataDirectory(host: facts.name, path: path, entries: entries)
                if !result.contains(where: { $0.path == directory.path }) {
                    result.append(directory)
                }
            }
        }
        for item in services {
            guard let daemon = item.daemon else {
                add(["/var/lib/\(item.name)"], ["*"])
                continue
            }
            add(daemon.disks + [daemon.stateDirectory], DataDirectory.entries(of: daemon.role))
            add(daemon.setting("security.dir").map { [$0] } ?? [], DataDirectory.securityEntries)
        }
        return result
    }
}
