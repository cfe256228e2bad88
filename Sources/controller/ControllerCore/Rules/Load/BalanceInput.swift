// Describes the cluster to the balancer. The work depends on nodes and groups, never on the number of shards.

import BalanceCore
import KVBase
import ShardCore

/// Presents the cluster to the balancer's planner. It is valid for one evaluation.
struct BalanceInput {
    let cluster: any ClusterView
    private let scope: CopyScope
    private let host: SharedHost
    let holds: ShardHolds
    /// The limits of a running `kvctl cluster rebalance`, which apply instead of the usual quiet periods and shard
    /// cooldowns. Nil for automatic balancing.
    let requested: RebalanceLimits?

    init(
        _ cluster: any ClusterView, scope: CopyScope, host: SharedHost = SharedHost(),
        changes: ChangeHistory = ChangeHistory(), requested: RebalanceLimits? = nil
    ) {
        self.cluster = cluster
        self.scope = scope
        self.host = host
        self.requested = requested
        holds = ShardHolds(cluster, changes: changes)
    }

    var snapshot: LoadSnapshot { LoadSnapshot(nodes: nodes, groups: groups, policy: policy) }

    /// For how long nodes and leaders must have been stable before a copy.
    var quiet: Nanoseconds { requested == nil ? cluster.runtime.time(.rebalanceQuiet) : .zero }

    private var yieldsToRepair: Bool {
        requested == nil && cluster.mode(of: .repair) == .auto && cluster.rules.repair.hasWork
    }

    private var policy: BalancePolicy {
        let runtime = cluster.runtime
        var policy = BalancePolicy(
            busyCPU: Int(runtime[.balanceCPUPercent]) * 10,
            budget: Int(clamping: runtime[.balanceBudget]))
        // An operator who sets a rate, or asks for a rebalance, does not want to wait for a shortage of CPU.
        if requested != nil || runtime.explicit(.splitRate) != nil {
            policy.busyRate = Int(
                min(runtime[.splitRate], RuntimeSetting.splitRate.defaultValue(cluster.settings)))
        }
        policy.relief = mode(of: .hotShard)
        policy.rebalance = mode(of: .rebalance)
        policy.groupRateMax = runtime.explicit(.splitRate).map { Int($0) }
        if runtime.explicit(.splitSustain) != nil || policy.groupRateMax != nil {
            policy.reliefSustain = runtime.time(.splitSustain)
        }
        policy.splitBytes = Int(clamping: runtime[.splitBytes])
        policy.isRequested = requested != nil
        policy.maySplitForBytes =
            cluster.mode(of: requested == nil ? .largeShard : .hotShard) != .off
        let open = cluster.operations.open
        policy.isRebalancing = requested != nil || open.contains { $0.record.kind == .rebalance }
        policy.hasPausedStep = open.contains { $0.record.isPaused && $0.record.rule != nil }
        // Time counts towards `rebalance.sustain` only once this controller has been active for `rebalance.quiet`.
        let first = runtime.time(.rebalanceQuiet) + runtime.time(.rebalanceSustain)
        policy.rebalanceSustain =
            cluster.now - cluster.activeSince < first ? first : runtime.time(.rebalanceSustain)
        // A repair is about to shift the load again, so only a busy node is worth a copy meanwhile.
        if yieldsToRepair { policy.rebalanceSustain = Nanoseconds(.max) }
        // A restarting node takes its load back within minutes, so only a saturated node is worth a copy meanwhile.
        let awaitsNode = cluster.nodes.elements.contains { node in
            guard requested == nil, !node.groups.isEmpty else { return false }
            return node.isLive
                ? !node.isSettled(for: cluster.settings.rebalanceAfter, now: cluster.now)
                : cluster.hasStoppedCleanly(node.record.id) && cluster.graceLeft(for: node) != nil
        }
        if awaitsNode { policy.busyCPU = max(policy.busyCPU, Thresholds.saturatedCPU) }
        policy.shardSlots = max(0, Int(runtime[.movesMax]) - cluster.operations.onShards.count)
        // Half of the slots stay free for repair.
        let copying = open.count { !$0.isProposed && $0.record.kind.bringsReplica }
        policy.replicaSlots = max(0, max(1, cluster.runtime.plannedCopiesMax / 2) - copying)
        return policy
    }

    private func mode(of rule: RuleName) -> BalancePolicy.Mode {
        switch cluster.mode(of: rule) {
        case .off: .off
        case .propose: .propose
        case .auto: .auto
        }
    }

    // MARK: Nodes and groups

    private var nodes: [LoadSnapshot.Node] {
        let domains = FailureDomains(cluster.nodes)
        let quiet = requested == nil ? cluster.settings.rebalanceAfter : .zero
        let transfers = cluster.leaderTransfers.pending.map {
            (from: cluster.groups[$0.group]?.leader.node, to: $0.to)
        }
        let receivers = cluster.operations.onShards.compactMap(\.record.work).map {
            cluster.serving($0.target)
                ?? cluster.formations.firstLeader(of: $0.target, among: cluster.operations)
        }
        return cluster.nodes.elements.compactMap { status in
            guard !status.record.isSpare else { return nil }
            let id = status.record.id
            var node = LoadSnapshot.Node(
                id: id, weight: Int(status.weight), zone: domains.id(of: .zone, at: id),
                host: domains.id(of: .host, at: id))
            let largestCopy = status.disks.compactMap(cluster.spaceForCopy).max()
            // A node with the weight 0 or a full disk gets no replicas, but goes on leading and may need relief.
            if status.weight == 0, status.replicas > 0 {
                node.weight = Int(NodeStatus.defaultWeight)
            }
            let leadsBesideFullDisk =
                status.isDegraded && status.leaders > 0 && cluster.obstacle(on: status) == nil
                && !status.probation.isActive
            node.mayLead =
                (status.mayLead || leadsBesideFullDisk) && !status.isHeld && node.weight > 0
                && status.isSettled(for: quiet, now: cluster.now)
            node.mayReceive =
                node.mayLead && status.isEligible && scope == .everything
                && (largestCopy != nil || status.disks.isEmpty)
            node.freeSpace = largestCopy ?? .max
            node.cpu = status.vitals.map { Int($0.utilization) }
            node.demand = status.vitals.map { Int($0.demand) }
            if let vitals = status.vitals { node.cpuLimit = Int(vitals.cpuLimit) }
            let isCounted = status.isLive && status.hasReported && !status.isHeld && !status.isSlow
            node.replicaWeight = isCounted ? Int(status.weight) : nil
            node.takesReplicas = status.isEligible
            node.leaders =
                status.leaders + transfers.count { $0.to == id } - transfers.count { $0.from == id }
            node.incomingMoves = receivers.count { $0 == id }
            node.isReportFull = cluster.loads.shards(namedBy: id).count >= LoadReport.shardsMax
            return node
        }
    }

    private var groups: [LoadSnapshot.Group] {
        // For look-up only.
        var busy = Set(cluster.leaderTransfers.pending.map(\.group))
        for status in cluster.operations.open where !status.isProposed {
            busy.insert(status.record.group)
            if let work = status.record.work { busy.formUnion([work.source, work.target]) }
        }
        let stopped = holds.stops.filter { $0.work == nil }.map(\.group)
        let fixedLeaders = Set(requested?.leaders ?? cluster.pinnedLeaders + stopped)
        // Moving the leader's replica would move the leader too.
        let fixedReplicas = fixedLeaders.union(requested?.groups ?? cluster.pinnedReplicas)
        let quiet = quiet
        // A disk receives one large replica at a time, so a replica that moves for load could delay a repair. Holding back
        // only the awaited disks is not enough, because a repair's target is unknown until it is its turn.
        let yieldsToRepair = yieldsToRepair
        var kinds: [GroupKind] = []
        // For look-up only.
        var diskSets: [[Placement]: Int] = [:]
        return cluster.groups.elements.map { status in
            let id = status.record.id
            let kind = kinds.firstIndex(of: status.kind) ?? kinds.count
            if kind == kinds.count { kinds.append(status.kind) }
            var group = LoadSnapshot.Group(
                id: id, kind: kind, members: status.record.placements.map(\.node),
                leader: cluster.serving(id),
                bytes: Int(clamping: cluster.bytesToCopy(of: id)), load: load(of: status))
            let isHealthy = cluster.obstacle(in: status) == nil
            group.isLeaderless = !status.record.isRaftGroup
            group.isBusy = busy.contains(id)
            group.isComplete = status.lacking == 0
            group.shardCount = cluster.shards.count(in: id)
            if group.leader != nil, cluster.shards.isCounted(id) {
                group.shardBytes = Int(clamping: cluster.shards.bytes(in: id))
            }
            group.mayTransferLeader =
                !fixedLeaders.contains(id) && !cluster.successors(in: status).isEmpty
            for (index, node) in group.members.enumerated()
            where group.mayTransferLeader && node != group.leader {
                if !cluster.canTakeOver(index, in: status) { group.unready.append(node) }
            }
            group.mayMoveReplica =
                isHealthy && !yieldsToRepair && !fixedReplicas.contains(id)
                && cluster.unrest(in: status, within: quiet) == nil
            group.freeSpace =
                isHealthy && status.lacking == 0 ? cluster.spaceForShards(in: status) : nil
            if cluster.settings.allowsHandovers, isHealthy, status.record.isRaftGroup,
                status.lacking == 0, !cluster.verdicts.hasOutvotedReplica(status)
            {
                let disks = status.record.placements.sorted { $0.node < $1.node }.map {
                    Placement(replica: .none, node: $0.node, disk: $0.disk)
                }
                group.diskSet = diskSets[disks] ?? diskSets.count
                diskSets[disks] = group.diskSet
            }
            return group
        }
    }

    private func load(of group: GroupStatus) -> Load? {
        let report = cluster.loads.groups[group.record.id]
        var load = report.map { Load($0.cost, requests: $0.operations) } ?? .zero
        guard !group.record.isRaftGroup else {
            return cluster.rate(of: group.record.id, now: cluster.now) == nil ? nil : load
        }
        // The members take turns at coordinating.
        let count = max(1, group.record.placements.count)
        load.follower = (load.leader + load.follower * (count - 1)) / count
        load.leader = load.follower
        return load
    }
}

extension BalanceInput: ShardSource {
    func shards(in group: GroupID) -> [LoadedShard] {
        guard let record = cluster.groups[group]?.record, record.isRaftGroup else { return [] }
        let (all, loads, keyspace) = (cluster.shards, cluster.loads, cluster.keyspace)
        let own = loads.shards(knownOn: record.placements.map(\.node)).compactMap { all[$0] }.filter
        { $0.group == group }
        // A shard that is not counted yet must not seem free to move.
        let averageBytes = cluster.bytesToCopy(of: group) / UInt64(max(1, all.count(in: group)))
        return own.compactMap { shard in
            let id = shard.id
            guard let load = loads.shards[id] else { return nil }
            var loaded = LoadedShard(
                id: id, epoch: shard.epoch, load: Load(load.cost, requests: load.operations),
                bytes: Int(clamping: all.size(of: id)?.bytes ?? averageBytes))
            loaded.isMeasured = load.epoch == shard.epoch
            if let requested {
                if !requested.allows(id, in: cluster) {
                    (loaded.moveObstacle, loaded.splitObstacle) = (.held(id), .held(id))
                }
            } else {
                if holds.onMove(of: id) != nil { loaded.moveObstacle = .held(id) }
                if holds.onSplit(of: id) != nil { loaded.splitObstacle = .held(id) }
            }
            if host.holds(load) {
                (loaded.moveObstacle, loaded.splitObstacle) = (.sharedHost, .sharedHost)
            }
            if let obstacle = keyspace.obstacle(toSplitOf: shard) {
                loaded.splitObstacle = obstacle
                // Finding the table's idle shards takes a walk over all shards, which is left to the step's plan.
                if own.count(where: { $0.table == shard.table }) > 1 {
                    loaded.moveObstacle = obstacle
                }
                if keyspace.sharesTransactions(shard) { loaded.moveObstacle = .transactions(id) }
            }
            if scope < .everything { loaded.splitObstacle = .splitRate }
            if scope < .wholeShards { loaded.moveObstacle = .splitRate }
            return loaded
        }
    }

    func keys(of id: ShardID) -> KeyProfile {
        guard let shard = cluster.shards[id], let table = cluster.tables[shard.table],
            let load = cluster.loads.shards[id], load.epoch == shard.epoch
        else { return KeyProfile() }
        var profile = ShardCuts(shard: shard, table: table).profile(
            load, cluster.shards.reports[id])
        // Planned afresh for each step, a rebalance would shave off the last key again and again.
        if requested != nil, !profile.isSequential { profile.cuts.removeAll { $0.loadBelow > 950 } }
        return profile
    }
}

extension ClusterView {
    /// Returns the shard's load as last reported.
    func load(of shard: ShardID) -> Load {
        loads.shards[shard].map { Load($0.cost, requests: $0.operations) } ?? .zero
    }
}

extension Load {
    init(_ cost: LoadCost, requests: UInt64) {
        self.init(leader: Int(cost.leader), follower: Int(cost.follower), requests: Int(requests))
    }
}
