// Rebuilds the metadata from what the nodes hold and, if there is a backup or a copy, from the saved metadata, after all
// controllers were lost (docs/internals/reasons.md).
//
// A group's applied log decides its members and shards. The saved metadata supplies what no group knows: names,
// settings and intended placements. Ids, epochs and terms continue above everything that can have been issued.

import ControllerCore
import KVBase
import SecurityCore
import ShardCore

/// The rebuilt metadata, and the findings made while rebuilding it.
public struct RecoveredMetadata: Sendable {
    public struct Finding: Hashable, Sendable, Encodable {
        /// The severity of the finding:
        /// - `refused`: the restore is not allowed.
        /// - `incomplete`: something is missing, which only an operator can accept.
        /// - `changed`: an expected difference from the saved metadata.
        /// - `silent`: a node does not respond.
        /// - `damaged`: a part of the backup is damaged, but was not needed.
        /// - `unsure`: a warning that blocks nothing.
        public var kind: String
        public var text: String
    }

    public var cluster: UInt64
    /// The revision of every rebuilt record, which is above all revisions of the saved metadata.
    public var revision: Revision
    /// The rebuilt records, in order of key.
    public var records: [MetadataRecord]
    public var controllerTerm: Term
    public var findings: [Finding]
    public var nodes: Int
    public var groups: Int
    /// The groups whose state is uncertain, because no leader of theirs responded.
    public var unconfirmed: [GroupID]
    public var tables: Int
    public var shards: Int
    /// The number of interrupted shard moves that the recovered metadata resumes.
    public var moves: Int
    /// The recovered security state, or nil if security was never enabled.
    public var security: SecurityState?

    public mutating func record(_ kind: String, _ texts: [String]) {
        findings += texts.map { Finding(kind: kind, text: $0) }
    }
}

public struct MetadataRecovery {
    /// Describes the operator's request for the recovery, for the audit log.
    public struct Request: Sendable {
        /// The caller's name, such as `alice@host`.
        public var caller: String
        /// The command: `restore` or `recover`.
        public var verb: String
        /// The arguments as JSON.
        public var arguments: String
        public var version: String
        /// The SHA-256 function, for hashing audit log entries. It is passed in because core modules import no
        /// libraries.
        public var hash: @Sendable (Bytes) -> Bytes

        public init(
            caller: String, verb: String, arguments: String, version: String,
            hash: @escaping @Sendable (Bytes) -> Bytes
        ) {
            self.caller = caller
            self.verb = verb
            self.arguments = arguments
            self.version = version
            self.hash = hash
        }
    }

    /// The amount by which a recovery raises the highest known IDs. The next three constants do the same for shard IDs,
    /// the controller term and the revision. Each exceeds what the lost controllers can have issued without a trace.
    static let idJump: UInt32 = 1_000_000
    static let shardJump: UInt32 = 4_000_000
    static let termJump: UInt64 = 1_000_000
    static let revisionJump: UInt64 = 1_000_000

    /// Returns the key that orders saved states from oldest to newest: the number of restores before a state, and then
    /// its revision. The term itself would mislead, since a controller whose disk was reverted also begins a new one.
    public static func recency(term: Term, revision: Revision) -> (UInt64, Revision) {
        (term.rawValue / termJump, revision)
    }

    /// A group as the nodes report it.
    struct KnownGroup {
        var id: GroupID
        /// The report of the replica whose state is trusted: the leader, or else the replica that has applied the most.
        /// Nil if no replica reported a usable state.
        var authority: ReplicaInventory?
        /// Whether `authority` is a serving leader, so that its state is current. Another replica may be behind, and
        /// one that has just started does not know how much of its log is committed.
        var isConfirmed = false
        var highestTerm = Term.none
    }

    /// A shard that a group holds according to its report or the saved metadata. Several groups may claim the same
    /// shard.
    struct Claim {
        var group: GroupID
        var isConfirmed: Bool
        var inventory: ShardInventory
        var shard: Shard {
            var shard = inventory.shard
            shard.group = group
            return shard
        }
    }

    let base: DurableState
    let olderShards: SortedRecords<ShardID, Shard>
    var olderTables: SortedRecords<TableID, Table>
    let inventories: [NodeInventory]
    /// The time of the recovery, in milliseconds since 1970.
    let clock: UInt64
    let origin: String
    let request: Request
    /// The end of the audit log in the saved metadata, to which the restore appends its own entries.
    let auditHead: AuditHead
    var findings: [RecoveredMetadata.Finding] = []
    /// The report of the node that has stored the cluster map with the highest revision.
    var newestMap: NodeInventory?
    /// Whether `newestMap` is from the same controller term as the saved metadata, or from a later one.
    var isMapNewer = false

    var nodes = SortedRecords<NodeID, Node>()
    var known = SortedRecords<GroupID, KnownGroup>()
    var groups = SortedRecords<GroupID, GroupRecord>()
    var quorumGroups = SortedRecords<GroupID, RecoveredQuorumGroup>()
    /// The quorum tables that cannot be recovered.
    var omittedTables: Set<TableID> = []
    /// The highest controller term of any copy of the metadata, whether or not it is used.
    var copyTerm = Term.none
    var tables = SortedRecords<TableID, Table>()
    var shards = SortedRecords<ShardID, Shard>()
    var operations: [OperationRecord] = []
    /// Settings to store in addition to those of the saved metadata.
    var settings: [(name: String, text: String)] = []
    /// The operations that this recovery finishes, including its own. Each gets an entry in the decision log.
    var ended: [OperationID] = []
    /// The nodes whose drain or replacement the restore ends, so that they may get replicas again.
    var released: [NodeID] = []
    var former: [FormerShard] = []
    var retired = SortedRecords<ReplicaID, RetiredReplica>()
    /// The recovered security state, or nil if security was never enabled.
    var security: SecurityState?
    /// The users and daemons whose certificates were revoked after the metadata was saved.
    var revoked: [CertificateHolder] = []
    var ids: IDAllocators
    var nextOperation: UInt32

    /// Rebuilds the metadata. `older` is the records of a backup or of a node's copy, or empty. The result continues
    /// above `revision` and `term`, which are the highest of any backup or copy.
    /// `inventories` has one report per node. `origin` names the source of `older` in messages. `clock` is in
    /// milliseconds since 1970. Throws if `older` is unreadable, or if the cluster cannot be identified.
    public static func recover(
        older: [MetadataRecord], revision: Revision, term: Term = .none,
        inventories: [NodeInventory], clock: UInt64,
        origin: String, request: Request
    ) throws(DatabaseError) -> RecoveredMetadata {
        var recovery = try MetadataRecovery(
            older: older, inventories: inventories, clock: clock, origin: origin, request: request)
        recovery.copyTerm = term
        let cluster = try recovery.findCluster()
        recovery.findGroups()
        recovery.findNodes()
        recovery.findTables()
        recovery.findSecurity()
        recovery.settleOperations()
        recovery.retireNonVoters()
        if older.isEmpty { recovery.keepDataBackup() }
        recovery.recordRestore()
        return recovery.result(cluster, older, Revision(revision.rawValue + Self.revisionJump))
    }

    private init(
        older: [MetadataRecord], inventories: [NodeInventory], clock: UInt64, origin: String,
        request: Request
    ) throws(DatabaseError) {
        let base = try DurableState(MetadataSnapshot(revision: .none, records: older))
        var shards = SortedRecords<ShardID, Shard>()
        for shard in base.shards { shards.set(shard, for: shard.id) }
        var tables = SortedRecords<TableID, Table>()
        for table in base.tables { tables.set(table, for: table.id) }
        self.base = base
        olderShards = shards
        olderTables = tables
        self.inventories = inventories.sorted { $0.node.id < $1.node.id }
        self.clock = clock
        self.origin = origin
        self.request = request
        auditHead = try AuditHead(older.first { $0.key == StoreKey.auditHead })
        ids = base.ids
        nextOperation = base.nextOperation
        for inventory in self.inventories
        where inventory.mapRevision > newestMap?.mapRevision ?? .none {
            newestMap = inventory
        }
        // A revision of the map is the controller's term and a number of that term.
        if let newestMap { isMapNewer = newestMap.mapRevision.rawValue >> 32 >= base.term.rawValue }
    }

    mutating func observe(_ kind: String, _ text: String) {
        findings.append(RecoveredMetadata.Finding(kind: kind, text: text))
    }

    private mutating func findCluster() throws(DatabaseError) -> UInt64 {
        let named = ([base.cluster] + inventories.map(\.cluster)).first { $0 != 0 }
        guard let cluster = named else {
            throw DatabaseError(
                .refused, "no node that responded belongs to a cluster: there is nothing to recover"
            )
        }
        for inventory in inventories where inventory.cluster != 0 && inventory.cluster != cluster {
            observe(
                "refused",
                "node \(inventory.node.name) at \(inventory.node.rpcAddress) belongs to cluster "
                    + "\(hex(inventory.cluster)), not \(hex(cluster))")
        }
        for inventory in inventories where inventory.formatVersion > FormatVersion.highest.rawValue
        {
            observe(
                "refused",
                "node \(inventory.node.name) uses format version \(inventory.formatVersion), but "
                    + "\(request.version) supports format versions up to "
                    + "\(FormatVersion.highest.rawValue): install a newer kvctl")
        }
        for inventory in inventories where inventory.isControlled {
            observe(
                "refused",
                "node \(inventory.node.name) is connected to an active controller: stop all "
                    + "controllers of this cluster first, and never start them again with their "
                    + "data"
            )
        }
        return cluster
    }

    // MARK: Groups

    private mutating func findGroups() {
        let excluded = findQuorumGroups()
        var replicas = SortedRecords<GroupID, [ReplicaInventory]>()
        for inventory in inventories {
            for replica in inventory.replicas where !excluded.contains(replica.group) {
                replicas.set((replicas[replica.group] ?? []) + [replica], for: replica.group)
            }
        }
        for heard in replicas.elements {
            guard let first = heard.first else { continue }
            known.set(Self.weigh(first.group, heard), for: first.group)
        }
        for stored in base.groups + (newestMap?.groups ?? []).map({ GroupRecord(group: $0) })
        where known[stored.group.id] == nil && !excluded.contains(stored.group.id) {
            known.set(KnownGroup(id: stored.group.id), for: stored.group.id)
        }
        for group in known.elements where !excluded.contains(group.id) {
            if let authority = group.authority { place(group, authority) } else { keep(group.id) }
        }
    }

    private static func weigh(_ id: GroupID, _ heard: [ReplicaInventory]) -> KnownGroup {
        var group = KnownGroup(id: id)
        group.highestTerm = heard.map(\.term).max() ?? .none
        let leader = heard.filter(\.isServing).max { $0.term < $1.term }
        let furthest = heard.filter { !$0.voters.isEmpty }.max { $0.applied < $1.applied }
        group.authority = leader ?? furthest
        group.isConfirmed = leader != nil
        return group
    }

    /// Recovers the group's record from the voters that its most up-to-date replica, `authority`, reports.
    private mutating func place(_ group: KnownGroup, _ authority: ReplicaInventory) {
        let stored = base.groups.first { $0.group.id == group.id }?.group
        let mapped = newestMap?.groups.first { $0.id == group.id }
        var record = Group(
            id: group.id, engine: authority.engine, placements: authority.voters, state: .active)
        for index in record.placements.indices {
            let voter = record.placements[index]
            let own = inventories.first { $0.node.id == voter.node }?.replicas
                .first { $0.replica == voter.replica }?.disk
            let reported = [mapped, stored].compactMap { group in
                group?.placements.first { $0.replica == voter.replica }?.disk
            }
            record.placements[index].disk = own ?? reported.first ?? 0
        }
        if let stored, stored.placements.map(\.replica) != record.placements.map(\.replica) {
            observe(
                "changed",
                "group \(group.id) has the replicas \(Self.list(record.placements)), not "
                    + "\(Self.list(stored.placements))")
        } else if stored == nil, !base.nodes.isEmpty {
            observe("changed", "group \(group.id) was formed after the metadata was saved")
        }
        if authority.isChanging {
            observe(
                "incomplete",
                "group \(group.id) is changing its members: retry shortly")
        }
        if !group.isConfirmed {
            observe(
                "incomplete",
                "group \(group.id): no leader responded among its replicas "
                    + "\(Self.list(record.placements)); its recovered state may be stale")
        }
        // All replicas count as created, so that no empty replica is ever started under an old ID.
        set(record, createdMask: UInt8((1 << record.placements.count) - 1))
    }

    /// Handles a group for which no replica reported a state: removes it if all its nodes responded, and otherwise
    /// keeps its saved record.
    private mutating func keep(_ id: GroupID) {
        let mapped = newestMap?.groups.first { $0.id == id }
        let stored = base.groups.first { $0.group.id == id }
        guard var record = (isMapNewer ? mapped : nil) ?? stored?.group ?? mapped else { return }
        let answered = record.placements.filter { placement in
            inventories.contains { $0.node.id == placement.node }
        }
        guard answered.count < record.placements.count else {
            observe(
                "changed", "group \(id) was removed: all its nodes responded and none has a replica"
            )
            known.remove(id)
            return
        }
        observe(
            "incomplete",
            "group \(id): none of its replicas \(Self.list(record.placements)) responded; its "
                + "saved metadata is kept")
        record.state = .active
        set(record, createdMask: UInt8((1 << record.placements.count) - 1))
    }

    private mutating func set(_ group: Group, createdMask: UInt8) {
        // A group that lacks replicas wants more than it has.
        let wanted = base.groups.first { $0.group.id == group.id }?.wanted ?? 0
        groups.set(
            GroupRecord(
                group: group, createdMask: createdMask,
                wanted: max(group.placements.count, Int(wanted))), for: group.id)
    }

    // MARK: Nodes

    private mutating func findNodes() {
        for node in base.nodes { nodes.set(node, for: node.id) }
        if let newestMap {
            for node in newestMap.nodes where isMapNewer || nodes[node.id] == nil {
                nodes.set(node, for: node.id)
            }
        }
        for inventory in inventories where inventory.node.id != .none {
            var node = inventory.node
            // Only operators change this flag, so a node's own value may be outdated.
            if let known = nodes[node.id] {
                node.isSpare = known.isSpare
            } else {
                observe("changed", "node \(node.name) was admitted after the metadata was saved")
            }
            nodes.set(node, for: node.id)
        }
        for record in groups.elements {
            for placement in record.group.placements {
                if nodes[placement.node] == nil {
                    observe(
                        "incomplete",
                        "node \(placement.node), which holds replica \(placement.replica) of group "
                            + "\(record.group.id), is unknown; it will be admitted when it "
                            + "connects")
                    nodes.set(
                        Node(
                            id: placement.node, name: Node.placeholderName(placement.node),
                            rpcAddress: "", adminAddress: "", zone: "", isSpare: false,
                            diskCount: placement.disk + 1), for: placement.node)
                }
                nodes.update(placement.node) { $0.isSpare = false }
            }
        }
        for node in nodes.elements {
            let isHere = inventories.contains { $0.node.id == node.id }
            let isUsed = groups.elements.contains {
                $0.group.placements.contains { $0.node == node.id }
            }
            if !isHere, !isUsed, isMapNewer,
                newestMap?.nodes.contains(where: { $0.id == node.id }) == false
            {
                observe("changed", "node \(node.name) was removed after the metadata was saved")
                nodes.remove(node.id)
            } else if !isHere {
                observe(
                    "silent",
                    "node \(node.name) does not respond; its saved metadata is kept")
            }
        }
        // If several nodes share a name, the one that responds keeps it, or else the newest.
        for node in nodes.elements {
            let isHere = inventories.contains { $0.node.id == node.id }
            let isOutranked = nodes.elements.contains { other in
                guard other.id != node.id, other.name == node.name else { return false }
                let isOtherHere = inventories.contains { $0.node.id == other.id }
                return isOtherHere == isHere ? other.id > node.id : isOtherHere
            }
            if isOutranked { nodes.update(node.id) { $0.name = "\(node.name)~\(node.id)" } }
        }
    }

    // MARK: Leftovers

    /// Retires replicas that are not voters: replaced ones, and learners of abandoned replacements.
    private mutating func retireNonVoters() {
        for replica in base.retired { retired.set(replica, for: replica.replica) }
        for inventory in inventories {
            for replica in inventory.replicas {
                guard let group = known[replica.group], group.isConfirmed,
                    let authority = group.authority,
                    !authority.isChanging,
                    !authority.voters.contains(where: { $0.replica == replica.replica }),
                    retired[replica.replica] == nil
                else { continue }
                let isLearner = authority.learners.contains(replica.replica)
                observe(
                    "changed",
                    "replica \(replica.replica) of group \(replica.group) on node "
                        + "\(inventory.node.name) is "
                        + (isLearner
                            ? "a learner of an aborted replacement, and is deleted"
                            : "no longer a member, and is deleted"))
                retired.set(
                    RetiredReplica(
                        group: replica.group, replica: replica.replica, node: inventory.node.id,
                        reason: "is not a voter of its group, as found by the restore"),
                    for: replica.replica)
            }
        }
        let voters = groups.elements.flatMap { $0.group.placements.map(\.replica) }.sorted()
        for replica in retired.elements where voters.contains(replica.replica) {
            retired.remove(replica.replica)
        }
    }

    // MARK: Helpers

    static func list(_ placements: [Placement]) -> String {
        placements.map { "\($0.replica) on node \($0.node)" }.joined(separator: ", ")
    }
}
