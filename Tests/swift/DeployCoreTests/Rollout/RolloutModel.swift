// A cluster in memory that carries out a rollout's actions and records every unsafe one.

import DeployCore
import KVBase

/// Its controller reports a restarted replica as active at once, as a stale heartbeat would.
struct RolloutModel {
    enum Defect: CaseIterable { case failsToStart, crashes, neverCatchesUp, errors, slow, finding }

    struct Process {
        var version = RolloutModel.old.version
        var isRunning = true
        var recoversAt = Instant.origin
        var starts = 0
    }

    static let old = PackageBuild(version: "0.5.0")!
    static let new = PackageBuild(version: "0.6.0")!

    let topology: Topology
    let targets: [RolloutTarget]
    var random: SeededRandom
    var now = Instant.origin
    var state: [String: [String: String]] = [:]
    var installed: [String: String] = [:]
    var processes: [String: Process] = [:]
    var groups: [ClusterFacts.Group] = []
    var maintenance: Set<String> = []
    var disabled: Set<String> = []
    var active = ""
    /// By host, how often it has booted since the start.
    private(set) var boots: [String: Int] = [:]
    /// The hosts that are rebooting, and when each is back.
    var bootsAt: [String: Instant] = [:]
    /// Hosts that accept a reboot, and keep running.
    var ignoresReboot: Set<String> = []
    /// Of the new version's nodes.
    var defect: Defect?
    /// Runs before each action.
    var disturb: (inout RolloutModel) -> Void = { _ in }
    private(set) var violations: [String] = []
    private(set) var failovers = 0
    private(set) var largestBatch = 0
    private var traffic = Traffic()

    init(seed: UInt64, hosts count: Int? = nil) {
        var random = SeededRandom(seed: seed)
        let zones = Int(random.below(4))
        let hosts = (0..<(count ?? 3 + Int(random.below(6)))).map { index in
            let roles = DaemonRole.allCases.filter {
                index < 3 || $0 == .node || $0 == .router && random.chance(1, in: 2)
            }
            return Topology.Host(
                name: "h\(index)", address: "10.0.0.\(index + 1)",
                zone: zones == 0 ? nil : "z\(index % zones)",
                daemons: roles.map { Topology.Daemon(role: $0, name: "\($0)-h\(index)") })
        }
        topology = Topology(name: "model", packages: .version(Self.new.version), hosts: hosts)
        targets = topology.rolloutTargets
        for target in targets { processes[target.name] = Process() }
        for host in hosts { installed[host.name] = Self.old.version }
        // Placement ignores zones, so a zone may hold a majority. Every node gets a replica.
        for (index, host) in hosts.enumerated()
        where groups.allSatisfy({ !$0.voters.contains { $0.node == host.nodes[0].name } }) {
            let members = [host] + hosts.filter { $0 != host }.shuffled(using: &random).prefix(2)
            var group = ClusterFacts.Group(
                id: UInt32(index), leader: host.nodes[0].name,
                voters: members.map { .init(node: $0.nodes[0].name) })
            group.requestsPerSecond = 100
            groups.append(group)
        }
        active = "controller-h\(random.below(3))"
        self.random = random
    }

    var hosts: [String: HostFacts] {
        Dictionary(
            uniqueKeysWithValues: topology.hosts.map { host in
                var facts = HostFacts(name: host.name)
                facts.state = state[host.name] ?? [:]
                facts.units = units(on: host.name)
                facts.system.instance = "\(boots[host.name] ?? 0) net"
                for name in PackageBuild.packageNames {
                    facts.packages[name] = installed[host.name]
                }
                return (host.name, facts)
            })
    }

    var isClean: Bool { maintenance.isEmpty && state.values.allSatisfy(\.isEmpty) }

    func runs(_ build: PackageBuild) -> Bool {
        processes.allSatisfy { $1.version == build.version && isServing($0) }
    }

    func plan(_ request: RolloutRequest) throws -> RolloutPlan {
        try RolloutPlan(request, topology, hosts: hosts, cluster: cluster)
    }

    /// Returns whether it completed, rather than being killed after `limit` steps.
    @discardableResult
    mutating func run(_ request: RolloutRequest, limit: Int = .max) throws -> Bool {
        var rollout = Rollout(try plan(request), now: now)
        while rollout.completedSteps < limit {
            guard let action = rollout.action else { return true }
            now = now + rollout.delay + .milliseconds(rollout.delay == .zero ? 10 : 1_000)
            disturb(&self)
            finishBoots(by: now)
            let seen =
                switch action {
                case .perform(let operation):
                    RolloutObservation(failure: perform(operation, request))
                case .observe(let probe): observe(probe)
                }
            try rollout.handle(seen, now: now)
        }
        return rollout.action == nil
    }

    mutating func finishBoots(by time: Instant) {
        for (host, due) in bootsAt.sorted(by: { $0.key < $1.key }) where due <= time {
            bootsAt[host] = nil
            boots[host, default: 0] += 1
            for target in targets where target.host == host && !disabled.contains(target.name) {
                restart(target)
            }
        }
    }

    private func isRunning(_ name: String) -> Bool { processes[name]!.isRunning }
    private func isServing(_ name: String) -> Bool {
        isRunning(name) && now >= processes[name]!.recoversAt
    }

    private func has(_ kind: Defect, _ name: String) -> Bool {
        defect == kind && name.hasPrefix("node") && processes[name]!.version == Self.new.version
    }

    private func units(on host: String?) -> [String: UnitFacts] {
        var units: [String: UnitFacts] = [:]
        for target in targets where target.host == host {
            var unit = UnitFacts(
                activeState: isRunning(target.name) ? "active" : "failed",
                isEnabled: !disabled.contains(target.name))
            unit.runsReplacedBinary =
                unit.isActive && processes[target.name]!.version != installed[target.host]
            if has(.crashes, target.name) {
                unit.restarts = Int(
                    (now - processes[target.name]!.recoversAt).millisecondsRoundedUp / 15_000)
            }
            units[target.daemon.unit] = unit
        }
        return units
    }

    var cluster: ClusterFacts? {
        var facts = ClusterFacts()
        for target in targets {
            switch target.role {
            case .controller:
                var controller = ClusterFacts.Controller(name: target.name)
                (controller.isActive, controller.isReachable) = (
                    active == target.name, isServing(target.name)
                )
                facts.controllers.append(controller)
            case .node:
                var node = ClusterFacts.Node(name: target.name)
                node.state = isRunning(target.name) ? "up" : "down"
                node.isInMaintenance = maintenance.contains(target.name)
                facts.nodes.append(node)
            case .router:
                if isRunning(target.name) { facts.routers.append(target.name) }
            }
        }
        facts.groups = groups.map { group in
            var group = group
            group.voters = group.voters.map {
                .init(node: $0.node, state: isRunning($0.node) ? .active : .unreachable)
            }
            return group
        }
        return facts.controllers.count(where: \.isReachable) >= 2 ? facts : nil
    }

    private mutating func observe(_ probe: Rollout.Probe) -> RolloutObservation {
        for (index, group) in groups.enumerated() where random.chance(1, in: 3) {
            let fit = group.voters.map(\.node).filter { isServing($0) && !maintenance.contains($0) }
            if !fit.contains(group.leader!), let next = fit.first { groups[index].leader = next }
        }
        var seen = RolloutObservation()
        seen.cluster = cluster
        switch probe {
        case .cluster: break
        case .boot(let host):
            if bootsAt[host] != nil { return .init(failure: DeployError(.unreachable, "refused")) }
            seen.bootID = "\(boots[host] ?? 0)"
        case .daemons(let batch): seen.running = batch.filter { isRunning($0.name) }
        case .recovery(let target):
            seen.units = units(on: target.host)
            seen.isRouterReady = isServing(target.name)
            // Writes never stop, so even a healthy follower is always a little behind.
            let head = now.nanoseconds
            for group in groups {
                for node in group.voters.map(\.node) where isRunning(node) {
                    seen.positions[node, default: [:]][group.id] = ReplicaPosition(
                        isLeader: group.leader == node, commit: head,
                        applied: isServing(node) ? head - 5 : 0)
                }
            }
        case .health(let host):
            seen.units = units(on: host)
            func leaderHas(_ kind: Defect) -> Bool { groups.contains { has(kind, $0.leader!) } }
            traffic.record(
                1_000, bucket: leaderHas(.slow) ? 10 : 3, errors: leaderHas(.errors) ? 30 : 0)
            seen.health = HealthSample(
                routers: ["all": traffic], findings: leaderHas(.finding) ? ["RK024": ""] : [:])
        }
        return seen
    }

    private mutating func perform(_ operation: RolloutOperation, _ request: RolloutRequest)
        -> DeployError?
    {
        switch operation {
        case .setState(let host, let key, let value): state[host, default: [:]][key] = value
        case .install(let hosts): for host in hosts { installed[host] = request.build?.version }
        case .checkSettings: break
        case .beginMaintenance(let node): maintenance.insert(node.name)
        case .endMaintenance(let node):
            if maintenance.remove(node.name) == nil {
                return DeployError(.refused, "not in maintenance")
            }
        case .transferLeader(let id, let node):
            groups[groups.firstIndex { $0.id == id }!].leader = node.name
        case .reboot(let hosts):
            let hosts = hosts.filter { !ignoresReboot.contains($0) }
            let batch = targets.filter { hosts.contains($0.host) && isRunning($0.name) }
            for role in DaemonRole.allCases { checkStop(of: batch.filter { $0.role == role }) }
            for target in batch { processes[target.name]!.isRunning = false }
            for host in hosts { bootsAt[host] = now + .seconds(5 + random.below(15)) }
            if let first = batch.first(where: { $0.name == active }) { failOver(from: first.name) }
        case .start(let host, let units):
            for target in targets
            where target.host == host && units.contains(target.daemon.unit)
                && !isRunning(target.name)
            {
                restart(target)
            }
        case .restart(let batch):
            checkStop(of: batch.filter { isRunning($0.name) })
            for target in batch { restart(target) }
            if !batch.allSatisfy({ isRunning($0.name) }) { return DeployError(.failed, "exit 78") }
        }
        return nil
    }

    private mutating func restart(_ target: RolloutTarget) {
        let name = target.name
        processes[name] = Process(
            version: installed[target.host]!,
            recoversAt: now
                + .milliseconds(1 + random.below(target.role == .node ? 12_000 : 3_000)),
            starts: processes[name]!.starts + 1)
        if has(.failsToStart, name) {
            processes[name]!.isRunning = false
        } else {
            state[target.host]?[target.daemon.restartMarker] = nil
        }
        if has(.neverCatchesUp, name) { processes[name]!.recoversAt = .distantFuture }
        failOver(from: name)
    }

    private mutating func failOver(from name: String) {
        if name == active,
            let next = targets.first(where: { $0.role == .controller && isServing($0.name) })
        {
            active = next.name
            failovers += 1
        }
    }

    private mutating func checkStop(of batch: [RolloutTarget]) {
        guard let role = batch.first?.role else { return }
        largestBatch = max(largestBatch, batch.count)
        let names = batch.map(\.name)
        let left = targets.filter {
            $0.role == role && isServing($0.name) && !names.contains($0.name)
        }.map(\.name)
        if left.count < (role == .controller ? 2 : 1) {
            violations.append("\(names) leaves \(left)")
        }
        for group in groups where group.voters.contains(where: { names.contains($0.node) }) {
            if group.voters.count(where: { left.contains($0.node) }) < 2 {
                violations.append("\(names): no quorum")
            }
            if names.contains(group.leader!) { violations.append("\(names): still a leader") }
        }
        if role == .node, !maintenance.isSuperset(of: names) {
            violations.append("\(names): no maintenance")
        }
        let affected = batch + targets.filter { isRunning($0.name) && !isServing($0.name) }
        if Set(affected.map { topology.host(named: $0.host)?.zone ?? $0.host }).count > 1 {
            violations.append("\(affected.map(\.name)): several failure domains")
        }
    }
}

extension Traffic {
    mutating func record(_ count: UInt64, bucket: Int, errors: UInt64 = 0) {
        requests += count
        self.errors += errors
        for index in bucket..<Self.bucketCount { buckets[index] += count }
    }
}
