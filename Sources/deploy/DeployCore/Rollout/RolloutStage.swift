// The order of a rollout: which hosts go together, and which daemons restart at the same time.

import KVBase

/// One stage of a rollout. It restarts either the daemons on hosts of one failure domain, or all stopped daemons.
public struct RolloutStage: Equatable, Sendable {
    /// The most daemons in one batch. It bounds the leader transfers and the catch-up traffic in flight.
    private static let batchMax = 8

    public var hosts: [String]
    /// The batches restart in order, and the daemons of one batch at the same time.
    public var batches: [[RolloutTarget]]
    /// Whether the stage restarts a single host, and then compares the cluster's health with its health before the
    /// rollout.
    public var isCanary = false
    /// In a reboot, the sets of hosts that go down together, in order. `batches` then lists their daemons.
    public var reboots: [[String]] = []

    /// Divides the pending restarts into stages: stopped daemons first, then canary hosts alone and other hosts by
    /// zone. Consecutive releases work together in any order, so all of a host's daemons can restart in one stage.
    static func stages(_ survey: RolloutSurvey) -> [RolloutStage] {
        let running = survey.pending.filter(survey.isRunning)
        let stopped = survey.pending.filter { !survey.isRunning($0) }
        // Stopped daemons serve no requests, and may need each other to form a quorum.
        var stages =
            stopped.isEmpty
            ? [] : [RolloutStage(hosts: Set(stopped.map(\.host)).sorted(), batches: [stopped])]
        var watchedRoles: Set<DaemonRole> = []
        var openZone: String?
        for host in orderedHosts(survey) {
            let targets = survey.pending.filter { $0.host == host.name }
            // A standby controller runs little of its code, so the failover is watched too.
            let isCanary =
                survey.request.watch > .zero
                && (survey.unverified.contains(host.name)
                    || targets.contains {
                        !watchedRoles.contains($0.role) || survey.isActiveController($0)
                    })
            watchedRoles.formUnion(targets.map(\.role))
            if !isCanary, let zone = host.zone, zone == openZone {
                stages[stages.count - 1].hosts.append(host.name)
            } else {
                stages.append(RolloutStage(hosts: [host.name], batches: [], isCanary: isCanary))
            }
            openZone = isCanary || urgency(of: host, survey) > 0 ? nil : host.zone
        }
        for index in stages.indices where stages[index].batches.isEmpty {
            let hosts = stages[index].hosts
            let targets = running.filter { hosts.contains($0.host) }
            guard survey.request.isReboot else {
                stages[index].batches = batches(targets, survey)
                continue
            }
            let sets = rebootSets(hosts.filter(survey.reboot.pending.contains), survey)
            stages[index].reboots = sets
            stages[index].batches = sets.map { set in targets.filter { set.contains($0.host) } }
                .filter { !$0.isEmpty }
        }
        return stages
    }

    /// Returns the host's restart priority, where higher restarts earlier: 3 for an interrupted restart, 2 for an
    /// unfinished canary check, 1 for an impaired daemon, otherwise 0. Impaired daemons go early because the cluster
    /// may be unable to spare any other.
    private static func urgency(of host: Topology.Host, _ survey: RolloutSurvey) -> Int {
        let targets = survey.pending.filter { $0.host == host.name }
        if targets.contains(where: survey.interrupted.contains) { return 3 }
        if survey.unverified.contains(host.name) { return 2 }
        return targets.contains(where: survey.isImpaired) ? 1 : 0
    }

    /// Returns the hosts of the rollout in restart order: by `urgency`, then zone by zone. The active controller's zone
    /// and host come late, so that it fails over only once. Only hosts with empty nodes and no controller come later.
    private static func orderedHosts(_ survey: RolloutSurvey) -> [Topology.Host] {
        let active = survey.pending.first(where: survey.isActiveController)
            .flatMap { survey.topology.host(named: $0.host) }
        let involved = Set(
            survey.pending.map(\.host) + survey.installs + survey.unverified + survey.reboot.pending
        )
        return survey.topology.hosts.filter { involved.contains($0.name) }.map { host in
            let lateness =
                host.name == active?.name
                ? 2 : host.zone != nil && host.zone == active?.zone ? 1 : 0
            // A node without replicas would be a canary that shows nothing.
            let isIdle =
                !host.nodes.isEmpty
                && host.nodes.allSatisfy { survey.cluster?.groups(on: $0.name).isEmpty == true }
            return (
                host,
                (
                    -urgency(of: host, survey), isIdle && host.controller == nil ? 3 : lateness,
                    host.zone ?? "", host.name
                )
            )
        }.sorted { $0.1 < $1.1 }.map(\.0)
    }

    /// Divides the hosts of one failure domain into sets that can reboot together: no two nodes of a set share a group,
    /// and at least one router stays up. A controller's host reboots alone, so that the deployment lock keeps its
    /// majority.
    private static func rebootSets(_ hosts: [String], _ survey: RolloutSurvey) -> [[String]] {
        func fit(_ hosts: [String]) -> Bool {
            let targets = survey.pending.filter { hosts.contains($0.host) }
            guard hosts.count <= batchMax,
                hosts.allSatisfy({ survey.topology.host(named: $0)?.controller == nil })
            else { return false }
            guard let cluster = survey.cluster else { return targets.isEmpty }
            let groups = targets.filter { $0.role == .node }.flatMap { cluster.groups(on: $0.name) }
            let routers = Set(targets.filter { $0.role == .router }.map(\.name))
            return Set(groups.map(\.id)).count == groups.count
                && (routers.isEmpty || !routers.isSuperset(of: cluster.routers))
        }
        var sets: [[String]] = []
        for host in hosts {
            if let index = sets.firstIndex(where: { fit($0 + [host]) }) {
                sets[index].append(host)
            } else {
                sets.append([host])
            }
        }
        return sets
    }

    /// Divides the daemons into restart batches, in this order: standby controllers, the active controller, nodes,
    /// routers. Only nodes that share no group restart in the same batch.
    private static func batches(_ targets: [RolloutTarget], _ survey: RolloutSurvey)
        -> [[RolloutTarget]]
    {
        var nodes: [(targets: [RolloutTarget], groups: Set<UInt32>)] = []
        let suspectsFirst =
            targets.filter(survey.interrupted.contains)
            + targets.filter { !survey.interrupted.contains($0) }
        for node in suspectsFirst where node.role == .node {
            let groups = Set(survey.cluster?.groups(on: node.name).map(\.id) ?? [])
            if survey.cluster != nil,
                let index = nodes.firstIndex(where: {
                    $0.targets.count < batchMax && $0.groups.isDisjoint(with: groups)
                })
            {
                nodes[index].targets.append(node)
                nodes[index].groups.formUnion(groups)
            } else {
                nodes.append(([node], groups))
            }
        }
        return targets.filter { $0.role == .controller && !survey.isActiveController($0) }.map {
            [$0]
        }
            + targets.filter(survey.isActiveController).map { [$0] }
            + nodes.map(\.targets) + targets.filter { $0.role == .router }.map { [$0] }
    }
}
