/// The result of `kvctl cluster status FILE`: what systemd and the active controller say about each host's services.
public struct ClusterOverview: Equatable, Sendable {
    public struct Service: Equatable, Sendable {
        public enum State: String, Sendable {
            case running, starting, stopping, failed
            /// The service runs, but the active controller does not hear from it.
            case disconnected
            /// `kvctl cluster stop` has stopped it.
            case stopped
            /// The service is not running, although it has neither failed nor been stopped by `kvctl cluster stop`.
            case down
            /// Its unit does not exist.
            case missing
        }

        public var name: String
        public var unit: String
        public var state: State
        public var isInMaintenance: Bool
        public var startsAtBoot: Bool
    }

    public struct Host: Equatable, Sendable {
        public enum State: String, Sendable {
            case up, degraded, stopped, down, unreachable
            /// It belongs to another cluster.
            case foreign
        }

        public var name: String
        public var zone: String?
        public var state: State
        public var version: String?
        public var services: [Service] = []
    }

    /// The active controller's health verdict, such as `healthy`. Without an active controller, it is `stopped` or
    /// `down` if no service runs on the reachable hosts (`stopped` if `kvctl cluster stop` has stopped any), and
    /// otherwise `unknown`.
    public let verdict: String
    public let findings: [String]
    public let hosts: [Host]
    /// Messages for the operator about stopped hosts, paused repair and unfinished `kvctl cluster` commands.
    public let notes: [String]

    /// `names` selects the hosts to show, and an empty list selects all. `foreign` names the hosts that belong to
    /// another cluster.
    public init(_ observed: ObservedCluster, hosts names: [String], foreign: [String]) {
        let all = observed.topology.hosts.map { host in
            Self.host(host, observed, isForeign: foreign.contains(host.name))
        }
        hosts = all.filter { names.isEmpty || names.contains($0.name) }
        findings = observed.cluster?.findings ?? []
        let known = all.filter { !$0.services.isEmpty }.map(\.state)
        if let cluster = observed.cluster {
            verdict = cluster.verdict
        } else if known.isEmpty || known.contains(where: { $0 != .stopped && $0 != .down }) {
            verdict = "unknown"
        } else {
            verdict = known.contains(.stopped) ? "stopped" : "down"
        }
        notes = Self.notes(observed)
    }

    public var isHealthy: Bool { verdict == "healthy" && hosts.allSatisfy { $0.state == .up } }

    private static func host(_ host: Topology.Host, _ observed: ObservedCluster, isForeign: Bool)
        -> Host
    {
        var row = Host(name: host.name, zone: host.zone, state: isForeign ? .foreign : .unreachable)
        guard let facts = observed.hosts[host.name], !isForeign else { return row }
        row.version = facts.packages["rangekeeper-common"]
        row.services = observed.topology.services(on: host).map {
            Service(
                name: $0.name, unit: $0.service.unit, state: state(of: $0, observed),
                isInMaintenance: observed.isInMaintenance($0),
                startsAtBoot: $0.service.isEnabled(on: facts))
        }
        let states = Set(row.services.map(\.state))
        if states.isSubset(of: [.running]) {
            row.state = .up
        } else if states.isSubset(of: [.stopped, .down, .failed, .missing]) {
            row.state = states.contains(.stopped) ? .stopped : .down
        } else {
            row.state = .degraded
        }
        return row
    }

    private static func state(of item: HostService, _ observed: ObservedCluster) -> Service.State {
        let facts = observed.facts(item)
        guard let unit = facts.units[item.service.unit] else {
            return .missing
        }
        if unit.isActive {
            let isHeard = item.daemon.flatMap { observed.cluster?.isConnected($0) } ?? true
            return isHeard ? .running : .disconnected
        }
        switch unit.activeState {
        case "activating": return .starting
        case "deactivating": return .stopping
        case _ where facts.isHeldStopped(item.service): return .stopped
        default: return unit.activeState == "failed" ? .failed : .down
        }
    }

    private static func notes(_ observed: ObservedCluster) -> [String] {
        var notes: [String] = []
        let commands = observed.topology.commands
        let stopped = observed.topology.stoppedHosts(among: observed.hosts)
        if OfflineUpgrade.isUnfinished(on: observed.hosts) {
            return ["an offline upgrade is unfinished; run it again"]
        }
        if !stopped.isEmpty {
            notes.append("\(commands.line("start")) will start \(stopped.joined(separator: ", "))")
        }
        if RepairPause.previousValue(on: observed.hosts) != nil {
            notes.append("repair is off until \(commands.line("start")) completes")
        } else if stopped.isEmpty,
            observed.services().contains(where: { observed.record($0) != nil })
        {
            notes.append("a stop or start is unfinished; run it again")
        }
        if observed.hosts.values.contains(where: { $0.state[RebootProgress.selectionKey] != nil }) {
            notes.append("a reboot is unfinished; run \(commands.line("reboot")) again")
        } else if RolloutPlan.hasUnfinishedWork(observed.topology, observed.hosts) {
            notes.append("a restart or upgrade is unfinished; run it again")
        }
        return notes
    }
}
