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
}

/// Compares the parts that a cluster has (hosts, daemons, backup, monitoring and HAProxy) with the parts in the
/// topology file, to find what the file removes.
struct ClusterParts {
    private static let (backup, alerting) = ("backup", "alerting")

    let removals: [Removal]

    init(_ situation: ApplySituation) {
        let services = Self.services(situation).subtracting(Self.wantedServices(situation))
        removals = Self.hostRemovals(situation) + services.sorted().map(Self.removal)
    }

    /// Refuses the removals unless `allowed` covers them all. Neither the content of a file nor its age tells whether
    /// someone deleted a part on purpose, or the file is older than that part.
    func refusal(allowing allowed: Set<Removal.Kind>) -> ApplyRemark? {
        let refused = removals.filter { !allowed.contains($0.kind) }
        guard !refused.isEmpty else { return nil }
        let kinds = Removal.Kind.allCases.filter { kind in removals.contains { $0.kind == kind } }
        return ApplyRemark(
            .removal,
            "the file removes \(refused.map(\.text).joined(separator: ", ")); if it is up to date and "
                + "that is intended, pass --remove \(kinds.map(\.rawValue).joined(separator: ","))")
    }

    private static func hostRemovals(_ situation: ApplySituation) -> [Removal] {
        let leaving = Dictionary(grouping: situation.leaving, by: \.host)
        return situation.inventory.hosts.map(\.name).sorted().flatMap { host -> [Removal] in
            guard situation.topology.host(named: host) != nil else {
                return [Removal(kind: .hosts, host: host, text: "the host \(host)")]
            }
            return (leaving[host] ?? []).map {
                Removal(kind: .hosts, host: host, text: "the \($0.role.rawValue) \($0.name)")
            }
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
        return Removal(kind: kind, host: nil, text: text)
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

    /// Returns the optional services that the cluster has now, such as backup, alerting or Prometheus. One on an
    /// unreachable host is found, and can be removed, only once that host is back.
    private static func services(_ situation: ApplySituation) -> Set<String> {
        let units = ServiceRole.all.map(\.unit)
        var parts: Set<String> = []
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
