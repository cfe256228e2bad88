/// Checks that the cluster survives the loss of any one host or zone. It only warns: a small cluster may be intended.
enum LayoutChecks {
    static func findings(_ topology: Topology) -> [CheckFinding] {
        losses(topology, spellings: [:]).compactMap { $0 }
    }

    /// Returns notes about doubtful zone names. Names that differ only in case probably mean one zone, so the notes
    /// include the further risks that the layout has if they do.
    static func notes(_ topology: Topology) -> [ApplyRemark] {
        let spellings = Dictionary(
            topology.hosts.compactMap(\.zone).map { ($0.lowercased(), $0) }
        ) { first, _ in first }
        var notes = ZoneNames.notes(topology)
        let asWritten = losses(topology, spellings: [:])
        for (known, risk) in zip(asWritten, losses(topology, spellings: spellings)) {
            guard known == nil, let risk else { continue }
            notes.append(
                ApplyRemark(
                    .zoneName,
                    "if names that differ only in case mean one zone, \(risk.message); \(risk.remedy)"
                ))
        }
        return notes
    }

    /// Returns, for each role, a finding if it does not survive the loss of a host or zone, and otherwise nil. A zone
    /// whose lowercase name is a key of `spellings` counts as the zone that the value names.
    private static func losses(_ topology: Topology, spellings: [String: String]) -> [CheckFinding?]
    {
        let byHost = risks(topology, .hostLoss, noun: "hosts") { "host \($0.name)" }
        guard topology.hosts.contains(where: { $0.zone != nil }) else { return byHost }
        // As in placement, a host without a zone is a zone of its own.
        let byZone = risks(topology, .zoneLoss, noun: "zones") { host in
            host.zone.map { "zone \(spellings[$0.lowercased()] ?? $0)" } ?? "host \(host.name)"
        }
        // What does not survive the loss of a host does not survive that of its zone either.
        return zip(byHost, byZone).map { $0 ?? $1 }
    }

    /// Returns, for each role, a finding if its daemons depend too much on one failure domain, and otherwise nil.
    private static func risks(
        _ topology: Topology, _ code: CheckFinding.Code, noun: String,
        domain: (Topology.Host) -> String
    ) -> [CheckFinding?] {
        DaemonRole.allCases.map { role in
            let members = topology.daemons(role).filter { !$0.daemon.isSpare }.map {
                domain($0.host)
            }
            let domains = Set(members).sorted()
            let critical = domains.filter { name in
                let share = members.count { $0 == name }
                return switch role {
                case .controller: 2 * share >= members.count
                // With two domains, one that has a single node holds at most one of three replicas.
                case .node: domains.count < 3 && (share > 1 || members.count < 3)
                case .router: share == members.count
                }
            }
            guard !critical.isEmpty else { return nil }
            let (effect, remedy) =
                switch role {
                case .controller:
                    (
                        "leaves the controllers without a majority",
                        "spread 3 or 5 controllers evenly over at least 3"
                    )
                case .node:
                    (
                        "makes data unavailable",
                        "spread the nodes, not counting spares, over at least 3"
                    )
                case .router:
                    ("leaves clients without a router", "spread the routers over at least 2")
                }
            return CheckFinding(
                .warning, code, host: nil, "losing \(critical.joined(separator: " or ")) \(effect)",
                remedy: "\(remedy) \(noun)")
        }
    }
}
