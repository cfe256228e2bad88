// The parts of a cluster that a topology file takes away.

public struct Removal: Equatable, Sendable {
    /// The kind of thing that is removed. The raw values are the arguments of `--remove`, and appear in JSON output.
    public enum Kind: String, CaseIterable, Sendable {
        /// A host, or one of its roles.
        case hosts
        case backup, monitoring
    }

    public let kind: Kind
    public let host: String?
    /// What is removed, as a noun phrase.
    public let text: String
    /// The key of what is removed in `FileHistory.parts`.
    let part: String
    /// Whether `RevisionGuard` must check that the removal is intended. False for daemons that never joined, or whose
    /// removal an earlier run began.
    var needsConsent = true
}

/// Compares the parts that a cluster has (hosts, daemons, backup, monitoring and HAProxy) with the parts in the
/// topology file, to find what the file removes.
struct ClusterParts {
    private static let (backup, alerting) = ("backup", "alerting")

    let wanted: Set<String>
    let existing: Set<String>
    let removals: [Removal]

    init(_ situation: ApplySituation) {
        let (topology, inventory) = (situation.topology, situation.inventory)
        let services = (wanted: Self.wantedServices(situation), found: Self.services(situation))
        wanted = services.wanted.union(
            topology.hosts.flatMap { [Self.part(host: $0.name)] + $0.daemons.map(Self.part) })
        // Without an inventory, nothing shows which parts are new.
        existing =
            inventory.hosts.isEmpty
            ? wanted
            : services.found.union(
                inventory.hosts.map { Self.part(host: $0.name) }
                    + inventory.members.map { Self.part($0.daemon) })
        removals =
            Self.hostRemovals(situation)
            + services.found.subtracting(services.wanted).sorted().map(Self.removal)
    }

    private static func part(host: String) -> String { "host \(host)" }
    private static func part(_ daemon: Topology.Daemon) -> String {
        "\(daemon.role.rawValue) \(daemon.name)"
    }

    private static func hostRemovals(_ situation: ApplySituation) -> [Removal] {
        func isMember(_ member: Inventory.Member) -> Bool {
            switch member.phase {
            case .joining: situation.cluster.contains(member.daemon)
            case .joined: true
            // A later file may have put it back.
            case .leaving: situation.inventory.history?.parts[part(member.daemon)] != nil
            }
        }
        let leaving = Dictionary(grouping: situation.leaving, by: \.host)
        return situation.inventory.hosts.map(\.name).sorted().flatMap { host -> [Removal] in
            let members = leaving[host] ?? []
            guard situation.topology.host(named: host) == nil else {
                return members.map {
                    Removal(
                        kind: .hosts, host: host, text: "the \($0.role.rawValue) \($0.name)",
                        part: part($0.daemon), needsConsent: isMember($0))
                }
            }
            return [
                Removal(
                    kind: .hosts, host: host, text: "the host \(host)", part: part(host: host),
                    needsConsent: members.isEmpty || members.contains(where: isMember))
            ]
        }
    }

    private static func removal(ofService part: String) -> Removal {
        let (kind, text): (Removal.Kind, String) =
            switch part {
            case backup: (.backup, "the backup")
            case alerting: (.monitoring, "the delivery of alerts")
            case Topology.HAProxy.unit: (.hosts, part)
            default: (.monitoring, part)
            }
        return Removal(kind: kind, host: nil, text: text, part: part)
    }

    private static func wantedServices(_ situation: ApplySituation) -> Set<String> {
        var parts: Set<String> = []
        for host in situation.topology.hosts {
            let desired = situation.desired(host)
            parts.formUnion(ServiceRole.all.map(\.unit).filter(desired.units.contains))
            parts.formUnion(
                desired.files.compactMap { service(configuredBy: $0.content, at: $0.path, host) })
        }
        return parts
    }

    /// Returns the optional services that the cluster has now, such as backup, alerting or Prometheus. It includes the
    /// services in the `FileHistory`, which may run on unreachable hosts.
    private static func services(_ situation: ApplySituation) -> Set<String> {
        let units = ServiceRole.all.map(\.unit)
        var parts = Set(
            (units + [backup, alerting]).filter { situation.inventory.history?.parts[$0] != nil })
        if situation.inventory.backup != nil { parts.insert(backup) }
        for name in situation.observed.hosts.keys {
            guard let facts = situation.facts(ofOwn: name) else { continue }
            let host = situation.topology.host(named: name)
            parts.formUnion(units.filter { facts.units[$0]?.isEnabled == true })
            // An edited configuration stays on the host after Prometheus is removed.
            let runsPrometheus = facts.units[Topology.Prometheus.unit]?.isEnabled == true
            for (path, file) in facts.files where runsPrometheus || path != PrometheusFiles.path {
                if let part = service(configuredBy: file.text ?? "", at: path, host) {
                    parts.insert(part)
                }
            }
        }
        return parts
    }

    /// Returns `backup` or `alerting` if the file at `path`, with this `text`, enables that service on `host`, and
    /// otherwise nil. The settings file of a removed daemon enables nothing.
    private static func service(configuredBy text: String, at path: String, _ host: Topology.Host?)
        -> String?
    {
        if path == PrometheusFiles.path { return text.contains("\nalerting:") ? alerting : nil }
        guard let daemon = host?.daemons.first(where: { $0.settingsPath == path }),
            let settings = DaemonSettings(daemon.role, text: text)
        else { return nil }
        let destinations = ["backup.destination", "backup.to", "data-backup.to"]
        return destinations.contains { settings[$0] != nil } ? backup : nil
    }
}
