// The cluster as operators see it, computed from the controller's state.

import AdminAPI
import ControllerCore
import KVBase
import QuorumCore
import ShardCore

public struct ClusterViews {
    public let controller: Controller
    public let now: Instant
    /// The wall clock at `now`, in Unix nanoseconds.
    public let wallClockNanoseconds: UInt64
    /// The progress of the metadata snapshot that is being backed up, or nil if none is.
    public var snapshotProgress: SnapshotProgress?
    /// The progress of each running backup verification, in objects read.
    public var verifying: [(operation: OperationID, done: Int, total: Int)] = []

    public init(controller: Controller, now: Instant, wallClockNanoseconds: UInt64) {
        self.controller = controller
        self.now = now
        self.wallClockNanoseconds = wallClockNanoseconds
    }

    /// The wall clock at `now`, in Unix milliseconds.
    public var wallClock: UInt64 { wallClockNanoseconds / 1_000_000 }

    public func nodes() -> [NodeView] {
        controller.nodes.elements.map { node in
            NodeView(
                name: node.record.name, id: node.record.id.rawValue, state: node.stateName,
                zone: node.record.zone, rpc: node.record.rpcAddress,
                admin: node.record.adminAddress, replicas: node.replicas, leaders: node.leaders,
                heartbeatAgeMillis: (now - node.lastHeard).count / 1_000_000,
                weight: node.weight,
                maintenanceUntil: node.maintenanceEnd.map {
                    wallClock + ($0 - now).count / 1_000_000
                },
                probationUntil: node.probation.end.map { wallClock + ($0 - now).count / 1_000_000 },
                disks: node.disks.map { disk in
                    DiskView(
                        path: disk.path, state: "\(disk.state)",
                        fileSystem: disk.fileSystem, totalBytes: disk.totalBytes,
                        freeBytes: disk.freeBytes, dataBytes: disk.dataBytes,
                        logDelayMillis: disk.logDelay.count / 1_000_000,
                        engineDelayMillis: disk.engineDelay.count / 1_000_000)
                })
        }
    }

    public func groups() -> [GroupView] {
        let arriving = openOperations.map(\.record).filter { $0.new.replica != .none }
        return controller.records.groups.elements.map { group in
            let leaderIndex = group.record.placements.firstIndex { $0.node == group.leader.node }
            let head = leaderIndex.flatMap { group.reports[$0]?.lastIndex.rawValue } ?? 0
            let replicas = group.record.placements.enumerated().map { index, placement in
                let report = group.reports[index]
                let last = report?.lastIndex.rawValue ?? 0
                return ReplicaView(
                    node: nodeName(placement.node), replica: placement.replica.rawValue,
                    role: group.record.isRaftGroup ? "\(report?.role ?? .follower)" : "owner",
                    state: state(report, placement),
                    lag: head > last ? head - last : 0)
            }
            let load = load(of: group.record.id)
            return GroupView(
                id: group.record.id.rawValue, engine: "\(group.record.engine)",
                state: "\(group.record.state)", term: group.leader.term.rawValue,
                leader: Nullable(group.hasLeader ? nodeName(group.leader.node) : nil),
                leaderless: group.record.isRaftGroup ? nil : true,
                served: group.record.isRaftGroup
                    ? nil : controller.records.serves(group) && controller.records.canBeRead(group),
                reads: load?.reads, writes: load?.writes, replicasWanted: group.wanted,
                replicas: replicas + incoming(group, head: head, arriving)
                    + hintReplicas(of: group, arriving),
                health: group.health(in: controller).name)
        }
    }

    /// Lists the replicas that store hinted writes for the group. They do not count as members.
    private func hintReplicas(of group: GroupStatus, _ arriving: [OperationRecord]) -> [ReplicaView]
    {
        group.hintReplicas.filter { placement in
            !arriving.contains { $0.new.replica == placement.replica }
        }.map { placement in
            ReplicaView(
                node: nodeName(placement.node), replica: placement.replica.rawValue,
                role: "substitute",
                state: controller.nodes[placement.node]?.isLive == true ? "active" : "unreachable",
                lag: 0)
        }
    }

    /// Returns the view of the replica that an operation in `arriving` is adding to the group, or an empty array if
    /// there is none. `head` is the leader's last log index, from which the replica's lag is computed.
    private func incoming(_ group: GroupStatus, head: UInt64, _ arriving: [OperationRecord])
        -> [ReplicaView]
    {
        guard
            let record = arriving.last(where: {
                $0.group == group.record.id
                    && controller.records.groups.joiningReplicas[$0.new.replica] != nil
            }), let report = controller.records.groups.joiningReplicas[record.new.replica]
        else { return [] }
        let last = report.lastIndex.rawValue
        return [
            ReplicaView(
                node: nodeName(record.new.node), replica: record.new.replica.rawValue,
                role: group.record.isRaftGroup ? "\(report.role)" : "learner",
                state: state(report, record.new),
                lag: head > last ? head - last : 0)
        ]
    }

    public func routerMembers() -> [RouterMemberView] {
        controller.routers.all.map {
            RouterMemberView(
                name: $0.identity.name, resp: $0.identity.resp, admin: $0.identity.admin,
                state: "\($0.state)", version: $0.version, since: $0.since)
        }
    }

    public func shards(of table: Table? = nil) -> [ShardView] {
        views(of: orderedShards(of: table))
    }

    func orderedShards(of table: Table?) -> [Shard] {
        let chosen = controller.records.shards.elements.filter {
            table == nil || $0.table == table?.id
        }
        return chosen.sorted { left, right in
            left.table == right.table
                ? compareBytes(left.range.start, right.range.start) < 0 : left.table < right.table
        }
    }

    func views(of shards: some Sequence<Shard>) -> [ShardView] {
        shards.compactMap { shard in
            controller.records.tables[shard.table].map { view(shard, $0) }
        }
    }

    /// Returns the table of that name, or all tables if `name` is nil.
    public func tables(named name: String? = nil) -> [TableView] {
        let tables = controller.records.tables.elements.filter { name == nil || $0.name == name }
        let only = tables.count == 1 ? tables[0].id : nil
        // One walk over all shards, however many tables there are.
        var totals: [TableID: (shards: Int, bytes: UInt64, records: UInt64, groups: Set<GroupID>)] =
            [:]
        for shard in controller.records.shards.elements where only == nil || shard.table == only {
            let report = controller.records.shards.reports[shard.id]
            var total = totals[shard.table] ?? (0, 0, 0, [])
            total.shards += 1
            total.bytes += report?.bytes ?? 0
            total.records += report?.records ?? 0
            total.groups.insert(shard.group)
            totals[shard.table] = total
        }
        let loads = loadsOfTables()
        return tables.map { table in
            let total = totals[table.id] ?? (0, 0, 0, [])
            var ranges: UInt16?
            if case .hash(let count, _) = table.partitioning { ranges = count }
            var view = TableView(
                name: table.name, id: table.id.rawValue, partitioning: "\(table.partitioning)",
                virtualRanges: ranges, engine: "\(table.engine)", replicas: table.replicas,
                state: "\(table.state)", shards: .count(total.shards),
                groups: total.groups.sorted().map(\.rawValue), bytes: total.bytes,
                records: total.records, acks: "\(table.acks)",
                quorum: table.quorum.map { QuorumView($0) }, reads: loads[table.id]?.reads ?? 0,
                writes: loads[table.id]?.writes ?? 0)
            view.transactions = table.transactionScope == .block ? nil : "\(table.transactionScope)"
            view.colocation = table.colocation.map {
                ColocationView(
                    set: $0.set, declared: $0.isDeclared,
                    client: $0.client.isEmpty ? nil : $0.client,
                    separated: $0.awaitsReunion)
            }
            return view
        }
    }

    public func settings() -> SettingsView {
        SettingsView(
            settings: controller.configuration.map { setting in
                SettingView(
                    name: setting.name, value: setting.value, default: setting.defaultValue,
                    isDefault: setting.isDefault, description: setting.meaning,
                    allowed: setting.allowed)
            })
    }

    // MARK: Helpers

    public func view(_ shard: Shard, _ table: Table) -> ShardView {
        let report = controller.records.shards.reports[shard.id]
        let load = load(of: shard)
        return ShardView(
            id: shard.id.rawValue, table: table.name,
            start: KeyText.bound(shard.range.start, of: table.partitioning),
            end: Nullable(shard.range.end.map { KeyText.bound($0, of: table.partitioning) }),
            group: shard.group.rawValue, state: "\(shard.state)", epoch: shard.epoch.rawValue,
            bytes: Nullable(report?.bytes), records: Nullable(report?.records), reads: load?.reads,
            writes: load?.writes)
    }

    /// Returns a shard's load, or nil if it is unknown. Load reports omit idle shards, so a shard that is missing from
    /// its group's current report has zero load.
    func load(of shard: Shard) -> ShardLoad? {
        guard hasCurrentLoad(shard.group) else { return nil }
        if let load = controller.records.loads.shards[shard.id] { return load }
        guard controller.records.loads.groups[shard.group] != nil else { return nil }
        return ShardLoad(shard: shard.id, epoch: shard.epoch, reads: 0, writes: 0)
    }

    public func nodeName(_ node: NodeID) -> String {
        controller.nodes[node]?.record.name ?? "node \(node) (removed)"
    }

    func nodeNames(_ nodes: [NodeID]) -> String { nodes.map(nodeName).joined(separator: ", ") }

    func state(_ report: ReplicaReport?, _ placement: Placement) -> String {
        guard let node = controller.nodes[placement.node], node.isLive, node.hasReported else {
            return "unreachable"
        }
        if report?.state == .active, !controller.records.isUpToDate(placement.replica) {
            return "lagging"
        }
        return report.map { "\($0.state)" } ?? "restoring"
    }
}

extension ControllerView {
    /// A copy of the view in which a wildcard host in the admin address is replaced by the host of the `rpc` address.
    public var placed: ControllerView {
        var view = self
        if let host = try? SocketAddress.parse(rpc).host {
            view.admin = SocketAddress.text(admin, reachedAt: host)
        }
        return view
    }
}

extension QuorumView {
    init(_ policy: QuorumPolicy) {
        self.init(
            write: policy.writes, read: policy.reads, conflicts: "\(policy.conflicts)",
            sloppy: policy.isSloppy, weak: policy.isWeak)
    }
}
