// The preconditions and the forecast of a `TableAlteration`, for both the dry run and the real run.

import KVBase
import ShardCore

/// A request to change the engine or the replica count of tables. Nil keeps an option.
public struct AlterationRequest: Hashable, Sendable {
    public var tables: [String]
    public var engine: EngineKind?
    public var replicas: Int?

    public init(tables: [String], engine: EngineKind? = nil, replicas: Int? = nil) {
        self.tables = tables
        self.engine = engine
        self.replicas = replicas
    }
}

public struct AlterationPlan: Sendable {
    /// The shards that leave one group, and the group that receives them all.
    public struct Batch: Sendable {
        public let source: GroupID
        public let shards: [Shard]
        /// The size of the shards, as far as they have been measured.
        public let bytes: UInt64
        /// The target group, or `.none` if a new one is formed on `formsOn`.
        public let target: GroupID
        public let formsOn: [Placement]
    }

    /// The tables as they are now, in order of ID.
    public let tables: [Table]
    public let goal: GroupKind
    public let batches: [Batch]
    /// Whether the sizes of all shards are known, so that `bytes` is complete.
    public let isMeasured: Bool
    public let warnings: [String]

    public var shardCount: Int { batches.reduce(0) { $0 + $1.shards.count } }
    public var bytes: UInt64 { batches.reduce(0) { $0 + $1.bytes } }

    public var summary: String {
        "moves \(plural(shardCount, "shard")) of \(Table.list(tables)) to \(goal.description)"
    }

    public init(_ request: AlterationRequest, in cluster: ClusterRecords, now: Instant)
        throws(DatabaseError)
    {
        guard cluster.formatVersion >= .tableAlterations else {
            throw DatabaseError(
                .refused,
                "changing a table's engine or replicas needs a finalized upgrade: kvctl upgrade finalize"
            )
        }
        let tables = try cluster.activeTables(named: request.tables) {
            Self.obstacle(toAltering: $0, in: cluster)
        }
        let goal = try Self.goal(of: request, for: tables)
        try Self.checkPartners(of: tables, goal, in: cluster)
        let pending = cluster.shards(of: tables.map(\.id), outside: goal)
        guard !pending.isEmpty || GroupKind(tables[0]) != goal else {
            throw DatabaseError(
                .refused,
                "nothing to change: all shards of \(Table.list(tables)) are in \(goal.description)")
        }
        // A shard's former copy outlives its move, so no space that the moves free is counted.
        var placer = cluster.placer(now: now)
        var batches: [Batch] = []
        for source in Set(pending.map(\.group)).sorted() {
            try cluster.checkMajority(of: try cluster.find(group: source))
            let shards = pending.filter { $0.group == source }
            let choice = try cluster.shardTargets.choose(
                forAll: shards, of: tables[0].with(goal), except: batches.map(\.target), in: &placer
            )
            batches.append(
                Batch(
                    source: source, shards: shards, bytes: cluster.shards.bytes(of: shards),
                    target: choice.group, formsOn: choice.formsOn))
        }
        self.tables = tables
        self.goal = goal
        self.batches = batches
        isMeasured = pending.allSatisfy { cluster.shards.size(of: $0.id) != nil }
        warnings = Self.warnings(about: batches, of: tables, goal, in: cluster)
    }

    private static func obstacle(toAltering table: Table, in cluster: ClusterRecords)
        -> DatabaseError?
    {
        guard table.quorum == nil else {
            return DatabaseError(
                .refused,
                "table \(table.name) is a quorum table, whose shards cannot move to other groups, "
                    + "so its engine and replicas are fixed; copy its records to a new table")
        }
        return cluster.operations.working(on: table.id).map {
            cluster.isWorkedOn("table \(table.name)", $0)
        }
    }

    private static func goal(of request: AlterationRequest, for tables: [Table])
        throws(DatabaseError) -> GroupKind
    {
        let current = GroupKind(tables[0])
        if let other = tables.first(where: { GroupKind($0) != current }) {
            throw DatabaseError(
                .refused,
                "\(Table.list([tables[0], other])) differ in engine or replicas; change them separately"
            )
        }
        if let objection = request.replicas.flatMap(TableRules.objection(toReplicas:)) {
            throw objection
        }
        return GroupKind(
            engine: request.engine ?? current.engine, replicas: request.replicas ?? current.replicas
        )
    }

    /// Throws if a colocated table would be left in groups of another kind. It is not included silently, because the
    /// operator may not mean to change its durability.
    private static func checkPartners(
        of tables: [Table], _ goal: GroupKind, in cluster: ClusterRecords
    ) throws(DatabaseError) {
        let named = Set(tables.map(\.id))
        for table in tables {
            let omitted = cluster.tables.colocated.members(with: table.id).filter {
                !named.contains($0.id) && GroupKind($0) != goal
            }
            guard !omitted.isEmpty else { continue }
            throw DatabaseError(
                .refused,
                "table \(table.name) must share a group with \(Table.list(omitted)); name all "
                    + "colocated tables in one command, or first run: "
                    + Shell.kvctl("table release", table.name))
        }
    }

    private static func warnings(
        about batches: [Batch], of tables: [Table], _ goal: GroupKind, in cluster: ClusterRecords
    ) -> [String] {
        var warnings: [String] = []
        if goal.replicas < Int(tables[0].replicas) {
            warnings.append(
                goal.replicas == 1
                    ? "with 1 replica, the loss of one disk loses records"
                    : "fewer replicas tolerate fewer failures")
        }
        let policy = cluster.keyspace
        if batches.contains(where: { $0.shards.count { !policy.allowsSplit(of: $0) } > 1 }) {
            warnings.append(
                "shards move one at a time, so transactions over several shards fail from the "
                    + "first move out of their group until the last one begins")
        }
        let layouts: [FailureDomains.Layout] = batches.map { batch in
            let placements = cluster.groups[batch.target]?.record.placements ?? batch.formsOn
            return (batch.target, placements.map(\.node))
        }
        if let warning = FailureDomains(cluster.nodes).risks(of: layouts).warning {
            warnings.append(warning)
        }
        return warnings
    }
}
