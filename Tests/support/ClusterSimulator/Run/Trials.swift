// Single incidents in a settled cluster. Without other faults, more can be required than safety.

import ClientModel
import ControllerCore
import KVBase
import ReplicationCore
import ShardCore
import SimulatedHosts

public enum Trial: String, Sendable, CaseIterable {
    /// Operators' requests cause no client errors.
    case plannedWork
    /// Nor does a frozen leader.
    case frozenLeader
    /// A node that only the controllers cannot reach keeps its replicas, while leaders change.
    case hiddenNode
    /// So do more than `repair.lost.max` nodes that are frozen, or whose disks are slow.
    case manyLost
    case manySlow
    /// A node dies while a copy for its group is stuck. Repair does not wait for the copy.
    case lossBesideCopy
    /// One follower lags, the other's disk is rolled back, and the leader dies. They wait for it.
    case olderDisk
}

final class Trials {
    /// The documented default of `repair.lost.max`.
    private static let lostPercentMax = 35

    private let cluster: SimulatedCluster
    private let workload: Workload
    private let operators: Operators
    private var random: SeededRandom

    init(
        _ cluster: SimulatedCluster, _ workload: Workload, _ operators: Operators,
        random: SeededRandom
    ) {
        self.cluster = cluster
        self.workload = workload
        self.operators = operators
        self.random = random
    }

    /// False if the cluster's layout does not allow the trial.
    func run(_ trial: Trial) throws -> Bool {
        guard let core = cluster.core else { return false }
        // Twice as long as repair waits for a silent node.
        let outage = (core.settings.nodeDownAfter + core.settings.repairAfter) * 2
        let hosts = cluster.nodes.filter { !$0.replicas.isEmpty }
        let many = Array(hosts.prefix(cluster.nodes.count * Self.lostPercentMax / 100 + 1))
        let isHarmless = trial == .plannedWork || trial == .frozenLeader
        // What a disk began while it was slow can take this long.
        if isHarmless { try cluster.run(for: .seconds(3)) }
        workload.condition = isHarmless ? .healthy : .faulty
        switch trial {
        case .plannedWork:
            workload.pace = .busy
            try operators.keepWorking(Disturbance.work, for: .seconds(6), &random)
        case .frozenLeader: return try freezeLeader()
        case .hiddenNode: return try hideFollower(among: hosts, for: outage)
        case .manyLost: try expectNoRepair(of: many) { try freeze(many, for: outage) }
        case .manySlow:
            let duration = core.settings.degradedAfter + .seconds(10)
            for node in many { node.slowDisk(for: duration) }
            try expectNoRepair(of: many) { try cluster.run(for: duration) }
        case .lossBesideCopy: return try loseNodeDuringCopy(for: outage)
        case .olderDisk: return try rollBackDisk()
        }
        return true
    }

    private func freezeLeader() throws -> Bool {
        workload.pace = .busy
        // A new replica can report the outcome of a router's writes only after it has applied one.
        try cluster.run(for: .seconds(4))
        try writeToEveryShard()
        workload.burst()
        try cluster.run(for: .milliseconds(random.below(50)))
        guard let node = random.any(of: cluster.nodes.filter(\.hasLeader)) else { return false }
        workload.condition = .failover
        // Longer than `request.deadline`, so that a stuck request fails.
        try freeze([node], for: .seconds(6))
        return true
    }

    /// Has each router log a write in every shard of the tables and the sharded database, which the clients' few keys may
    /// not reach since the router last started.
    private func writeToEveryShard() throws {
        let tables = cluster.core?.tables.elements.filter { $0.quorum == nil && $0.database == nil }
        // The clients' keys begin with two digits.
        var commands = (tables ?? []).flatMap { table in
            (10..<100).map { ["KV.DEL", table.name, "\($0)-none"] }
        }
        if let name = workload.shardedDatabase {
            commands.append(["SELECT", String(name.dropFirst("_db".count))])
            commands += (0..<32).map { ["DEL", "none:\($0)"] }
        }
        for router in cluster.routers.indices {
            let connection = cluster.connect(router: router)
            defer { connection.close() }
            try cluster.pipeline(commands, on: connection)
        }
    }

    private func hideFollower(among hosts: [SimulatedNode], for outage: Nanoseconds) throws -> Bool
    {
        guard let node = hosts.first(where: { !$0.hasLeader }) ?? hosts.first else { return false }
        for controller in cluster.controllers {
            cluster.block(from: node, to: controller)
            cluster.block(from: controller, to: node)
        }
        // Only a leader can vouch for the node, so the owners of quorum tables are replaced.
        try expectNoRepair(of: [node], in: node.replicas.map(\.group)) {
            try operators.keepWorking([.transfer], for: outage, &random)
        }
        cluster.healNetwork()
        return true
    }

    private func rollBackDisk() throws -> Bool {
        guard let replica = random.any(of: cluster.nodes.flatMap(\.replicas).filter(\.isLeader)),
            let leader = cluster.node(replica.node)
        else { return false }
        let followers = replica.membership.voters.compactMap { cluster.node($0.node) }.filter {
            $0 !== leader
        }
        guard followers.count == 2 else { return false }
        let (victim, laggard) = (followers[0], followers[1])
        cluster.recorder.record(
            "\(victim.name) will be rolled back, \(laggard.name) lag and \(leader.name) die")
        workload.pace = .busy
        let restore = victim.copyDisk()
        try cluster.run(for: .milliseconds(1 + random.below(1_000)))
        cluster.block(from: leader, to: laggard)
        workload.burst()
        try cluster.run(for: .milliseconds(500))
        // The controller protects only commits that it has heard of, so writes stop first.
        for router in cluster.routers { router.process.pause() }
        for _ in 0..<20 {
            let commits = victim.replicas.map(\.commit)
            try cluster.run(for: .milliseconds(400))
            if commits == victim.replicas.map(\.commit) { break }
        }
        for node in [victim, leader] { node.crash() }
        // Delayed packets would let the laggard catch up.
        cluster.world.network.resetConnections(of: leader.process)
        for router in cluster.routers { router.process.resume() }
        restore()
        cluster.healNetwork()
        try cluster.run(for: .milliseconds(1 + random.below(3_000)))
        victim.start()
        try cluster.run(for: .seconds(4))
        leader.start()
        return true
    }

    private func loseNodeDuringCopy(for outage: Nanoseconds) throws -> Bool {
        let known = cluster.metadataInvariants.operationSteps.count
        var copy: OperationRecord?
        operators.request(.drain, &random)
        _ = try cluster.run(timeout: .seconds(1)) {
            copy = cluster.metadataInvariants.operationSteps[known...].first {
                $0.step == .creating && $0.parent != .none
                    && cluster.core?.groups[$0.group]?.record.isRaftGroup == true
            }
            return copy != nil
        }
        guard let copy, let placements = cluster.core?.groups[copy.group]?.record.placements,
            let victim = placements.first(where: { $0 != copy.old }).flatMap({
                cluster.node($0.node)
            })
        else { return false }
        cluster.replicaInvariants.starved = copy.new.replica
        try cluster.run(for: .seconds(1))
        cluster.recorder.record("\(victim.name) dies while operation \(copy.id) is stuck")
        victim.crash()
        let started = try repairs { try cluster.run(for: outage) }
        // Repair gives the node time to return if one zone would otherwise get a majority.
        let isDelayed =
            cluster.core?.repairDelays.contains { $0.groups.contains(copy.group) } == true
        if !isDelayed, !started.contains(where: { $0.group == copy.group }) {
            try cluster.fail(
                .repair, "the repair of group \(copy.group) waits for operation \(copy.id)")
        }
        cluster.replicaInvariants.starved = .none
        victim.start()
        return true
    }

    private func freeze(_ nodes: [SimulatedNode], for duration: Nanoseconds) throws {
        cluster.recorder.record("freezing \(nodes.map(\.name))")
        for node in nodes { node.process.pause() }
        try cluster.run(for: duration)
        for node in nodes { node.process.resume() }
    }

    private func expectNoRepair(
        of nodes: [SimulatedNode], in groups: [GroupID]? = nil, during incident: () throws -> Void
    )
        throws
    {
        // Until the controller notices the incident, it may still spread replicas across zones.
        let wall = cluster.activeController?.process.clock.wall ?? 0
        let noticedAt = cluster.configuration.zones > 0 ? wall / 1_000_000 + 1_000 : 0
        for record in try repairs(during: incident)
        where record.startedAt > noticedAt && groups?.contains(record.group) != false
            && nodes.contains(where: { $0.id == record.old.node })
        {
            try cluster.fail(
                .repair, "operation \(record.id) replaces a healthy replica: \(record.reason)")
        }
    }

    private func repairs(during incident: () throws -> Void) throws -> [OperationRecord] {
        let known = Set(cluster.metadataInvariants.operationSteps.map(\.id))
        try incident()
        return cluster.metadataInvariants.operationSteps.filter {
            !known.contains($0.id) && $0.origin == "repair"
        }
    }
}
