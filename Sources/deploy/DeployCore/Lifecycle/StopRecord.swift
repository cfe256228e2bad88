/// What `kvctl cluster stop` has changed about a service. The service's host stores the record before the first change,
/// and keeps it until `kvctl cluster start` has undone all changes.
struct StopRecord: Equatable {
    enum Change: String, CaseIterable {
        case disabled, stopped, maintenance
    }

    static let keyPrefix = "stop."

    var changes: Set<Change> = []

    static func key(_ service: ManagedService) -> String { keyPrefix + service.unit }

    var stored: String {
        Change.allCases.filter(changes.contains).map(\.rawValue).joined(separator: " ")
    }
}

extension HostFacts {
    func stopRecord(of service: ManagedService) -> StopRecord? {
        state[StopRecord.key(service)].map { text in
            StopRecord(
                changes: Set(text.split(separator: " ").compactMap { .init(rawValue: String($0)) }))
        }
    }

    /// Returns whether `kvctl cluster stop` keeps the service down: it has a stop record and is disabled. This ends
    /// when `start` enables the service, even if it then fails to start, so that `apply` can correct its settings.
    func isHeldStopped(_ service: ManagedService) -> Bool {
        stopRecord(of: service) != nil && !service.isEnabled(on: self)
    }
}

/// Repair is off while a cluster starts, so that it does not replace the nodes that are last to come up.
public enum RepairPause {
    /// The key under which the controllers' hosts store the value that the `repair` setting had before the pause, or
    /// `default`.
    public static let stateKey = "paused.repair"
    public static let setting = "repair"

    public static func previousValue(on hosts: [String: HostFacts]) -> String? {
        hosts.sorted { $0.key < $1.key }.lazy.compactMap { $0.value.state[stateKey] }.first
    }
}

extension Topology {
    /// The hosts on which `kvctl cluster stop` keeps a service down.
    func stoppedHosts(among facts: [String: HostFacts]) -> [String] {
        hosts.filter { host in
            guard let facts = facts[host.name],
                facts.state.keys.contains(where: { $0.hasPrefix(StopRecord.keyPrefix) })
            else { return false }
            return services(on: host).contains { facts.isHeldStopped($0.service) }
        }.map(\.name)
    }

    /// Returns a refusal of `apply` for each host that `kvctl cluster stop` has stopped. `apply` would start the host
    /// and leave its nodes in maintenance.
    func stoppedHostRefusals(among facts: [String: HostFacts]) -> [ApplyRemark] {
        stoppedHosts(among: facts).map {
            ApplyRemark(.stopped, host: $0, "it is stopped; first run: \(commands.line("start"))")
        }
    }
}
