import BalanceCore
import KVBase
import ShardCore

/// The read-only cluster state that rules evaluate. A rule must not keep a view, or the controller
/// would copy its state at the next write.
protocol ClusterView {
    var settings: ControllerSettings { get }
    var runtime: RuntimeSettings { get }
    var formatVersion: FormatVersion { get }
    var keyspace: KeyspacePolicy { get }
    func mode(of rule: RuleName) -> RuleMode

    // MARK: Time

    var now: Instant { get }
    var activeSince: Instant { get }
    var clock: (at: Instant, milliseconds: UInt64)? { get }
    func wallClock(_ now: Instant) -> UInt64
    func isPast(_ at: UInt64, by time: Nanoseconds, now: Instant) -> Bool

    // MARK: State

    var nodes: Nodes { get }
    var cleanStops: NodeTimers { get }
    var groups: Groups { get }
    var tables: Tables { get }
    var shards: Shards { get }
    var owners: Owners { get }
    var loads: Loads { get }
    var prices: PriceEstimate { get }
    var operations: Operations { get }
    var formations: GroupFormations { get }
    var pendingDeletions: PendingDeletions { get }
    var dataBackup: DataBackup { get }
    var histories: SortedRecords<ShardID, ShardHistory> { get }
    var leaderTransfers: LeaderTransfers { get }
    var inheritedCheck: Decision? { get }
    var refusals: Refusals { get }
    /// The state of all rules, so that one rule can read another's results. Only `RuleSlot` writes it.
    var rules: RuleSet { get set }
    func droppedShards(of id: GroupID) -> [Shard]
    func lateShards(of group: GroupRecord) -> [OwnerRecord]
    func isNamedByOperation(_ id: GroupID) -> Bool

    // MARK: Health and capacity

    var hasDataBackup: Bool { get }
    var verdicts: ReplicaVerdicts { get }
    var lagging: [Lag] { get }
    var largeGroups: [GroupCapacity] { get }
    func serving(_ group: GroupID) -> NodeID?
    func serves(_ group: GroupStatus) -> Bool
    func isLagging(_ replica: ReplicaID) -> Bool
    func isUpToDate(_ replica: ReplicaID) -> Bool
    func isLost(extra placement: Placement) -> Bool
    func degradedReplicasToReplace(on node: NodeStatus, now: Instant) -> [(
        group: GroupID, reason: String
    )]
    func isHeldUp(_ status: OperationStatus) -> Bool
    func bytesToCopy(of id: GroupID) -> UInt64
    func capacity(of id: GroupID) -> GroupCapacity?
    func groupsFormed(of kind: GroupKind) -> Int

    // MARK: Plans

    func placer(now: Instant) -> ReplicaPlacer
    var shardPlanner: ShardOperationPlanner { get }
    var shardTargets: ShardTargetChooser { get }
    var replicaPlanner: ReplacementPlanner { get }

    // MARK: Text

    func name(_ node: NodeID) -> String
    func keyText(_ key: Bytes, of table: TableID) -> String
    func lackOfService(_ group: GroupStatus) -> String
}

extension ClusterView {
    /// Plans the move of the replica `old` to the best node, or to `only` if that is given.
    func replacement(
        of old: Placement, in group: GroupID, _ preference: ReplicaPlacer.Preference,
        with only: NodeID = .none, heir: NodeID? = nil, among placer: ReplicaPlacer
    ) -> Result<Replacement, DatabaseError> {
        replicaPlanner.choose(group, replacing: old, preference, with: only, heir: heir, in: placer)
    }

    /// Returns whether the rule may start another shard operation without exceeding `moves.max`. Always true for a rule
    /// in `propose` mode, which starts nothing itself.
    func hasFreeSlot(_ rule: RuleName) -> Bool { hasFreeSlot(in: mode(of: rule)) }

    func hasFreeSlot(in mode: RuleMode) -> Bool {
        mode == .propose || operations.onShards.count < runtime[.movesMax]
    }

    func isProposed(_ rule: RuleName, where matches: (OperationRecord) -> Bool) -> Bool {
        operations.open.contains {
            $0.isProposed && $0.record.origin == rule.rawValue && matches($0.record)
        }
    }

    /// Returns whether the rule must skip the given group, shard or other subject, because the rule could not act on it
    /// within the last minute.
    func isRefused(_ rule: RuleName, _ subject: Refusals.Subject) -> Bool {
        refusals.isRecent(rule, subject, now: now)
    }

    /// Returns the rule's latest matching operation that an operator stopped less than `hold.cancel` ago, or nil if
    /// there is none. The rule must not retry such an operation.
    func stopped(
        _ rule: RuleName, now: Instant, where matches: (OperationRecord) -> Bool
    ) -> OperationID? {
        stops(of: rule, now: now).last(where: matches)?.id
    }

    /// Returns the rule's operations that an operator stopped less than `hold.cancel` ago. The rule must not retry them
    /// during that time.
    func stops(of rule: RuleName, now: Instant) -> [OperationRecord] {
        let hold = runtime.time(.holdAfterCancel)
        return operations.elements.filter {
            $0.record.isFinished && $0.record.isStopped && $0.record.origin == rule.rawValue
                && age($0, now: now) < hold
        }.map(\.record)
    }

    /// Time since an operation ended.
    func age(_ status: OperationStatus, now: Instant) -> Nanoseconds {
        let ended = status.record.endedAt
        let passed = wallClock(now)
        guard ended != 0, passed >= ended else { return now - status.reachedAt }
        return .milliseconds(passed - ended)
    }

    /// Returns a group's requests per second, or nil if its leader has not reported recently.
    func rate(of group: GroupID, now: Instant) -> UInt64? {
        guard let leader = serving(group), loads.isRecent(leader, now: now) else { return nil }
        return loads.operations(of: group)
    }

    /// Returns the group's shards that its leader's load report lists, busiest first. The result is
    /// empty if the report is old.
    func reportedShards(of group: GroupID, now: Instant) -> [(load: ShardLoad, shard: Shard)] {
        guard rate(of: group, now: now) != nil, let leader = serving(group) else { return [] }
        return loads.shards(namedBy: leader).compactMap { id in
            guard let load = loads.shards[id], let shard = shards[id], shard.group == group,
                shard.epoch == load.epoch
            else { return nil }
            return (load, shard)
        }
    }

    /// The operations that are adding a replica now, excluding proposals and those that cannot advance.
    var runningReplacements: [OperationRecord] {
        operations.open.filter { $0.record.kind.bringsReplica && !$0.isProposed && !isHeldUp($0) }
            .map(\.record)
    }

    /// Whether the shard was not split, moved or merged within the time that `cooldown` is set to.
    func hasCooledDown(_ shard: ShardID, for cooldown: RuntimeSetting) -> Bool {
        isPast(histories[shard]?.lastChange ?? 0, by: runtime.time(cooldown), now: now)
    }

    /// Returns the groups other than `source` that could receive `bytes` of the table's shards: they are serving, of
    /// the right kind, not busy with an operation, and have enough space.
    func groupsWithSpace(for bytes: UInt64, of table: Table, except source: GroupID)
        -> [GroupStatus]
    {
        groups.elements.filter { group in
            let id = group.record.id
            return id != source && group.record.state == .active && group.kind == GroupKind(table)
                && serving(id) != nil && shards.isCounted(id) && !operations.isBusy(id)
                && capacity(of: id)?.hasSpace(for: bytes) != false
                && space.headroom(in: id) >= bytes
        }
    }

    func title(of shard: Shard) -> String {
        "shard \(shard.id) of table \(tables[shard.table]?.name ?? "\(shard.table)")"
    }
}
