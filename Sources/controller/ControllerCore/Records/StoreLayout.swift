// The keys and values of the controller's records in the metadata store.
//
// controller/cluster   cluster id 8
// controller/term      controller term 8, name of the holder
// controller/acting    name of the holder; attached to its lease
// controller/ids       next node, group, replica, table, shard id, 4 each
// controller/restored  after a restore: the node id below which an unknown node may come back, 4;
//                      the wall clock of the restore in milliseconds since 1970, 8
// controller/unconfirmed   a `MetadataCheck.Mark`, until the nodes have confirmed the metadata
// controller/home      where the metadata moved last: a `MetadataMove`, which the shell reads
// node/ID group/ID table/ID shard/ID   the record; ID is 4 bytes, big-endian, so that keys sort by id
// owners/ID            an `OwnerRecord`, by shard id: of quorum tables
// controller/operations   next operation id 4
// level                the finalized format version, a `FormatVersionMarker`; none at version 1.
//                      For `setting/upgrade.since` and `setting/upgrade.closing`, see `FormatUpgrade`
// operation/ID         an `OperationRecord`
// retired/ID           a `RetiredReplica`, by replica id
// copy/ID              of replica ID, while it is an unconfirmed copy: its group id 4, `UnconfirmedTables`
// outvoted/ID          of replica ID, while a majority of its group has other records: its group id 4
// dispute/ID           of shard ID: a `ShardDispute`
// former/ID            a `FormerShard`, by operation id
// held/ID              a node that is given no replicas; no value
// decision/NUMBER      a `Decision`; NUMBER is 8 bytes, big-endian
// setting/NAME         a setting that was changed at run time; its value as text
// setting/admission.ID a `PendingAdmission`; ID in decimal
// history/ID           a `ShardHistory`, by shard id
// cold/ID              a `ColdBoundary`, by the upper shard's id
// weight/ID            of node ID: 1 byte
// maintenance/ID       of node ID: the wall clock at which it ends, 8 bytes
// setting/clock.shown  a `ClockCheckpoint`, while a node is in maintenance
// probation/ID         of node ID: a `Probation.Record`
// stop/ID              of node ID: the wall clock at its clean shutdown, 8 bytes; see `StoredTimer`
// zone-wait/ID         of node ID: likewise, when its repair was first postponed to avoid a zone majority
// controller/repair-pause   likewise, when a mass failure paused repair
// nomination/ID        of group ID: term 8, nominee 4
// controller/audit     an `AuditHead`
// audit/NUMBER         an `AuditEntry`; NUMBER is 8 bytes, big-endian
// security             a `SecurityState`; none if security was never enabled
// token/NUMBER         a `JoinGrant`; NUMBER is 8 bytes, big-endian
// identity/KIND/NAME   a `CertificateHolder`
// api-token/NAME       an `APIToken`
// idempotency/KEY      an `IdempotencyRecord`
// quota/KIND/NAME      a `Quota`
// router/SLOT          a `RouterMember`; SLOT is 4 bytes, big-endian

import KVBase
import SecurityCore
import ShardCore

public enum StoreKey {
    public static let cluster = Bytes("controller/cluster".utf8)
    public static let term = Bytes("controller/term".utf8)
    static let activeController = Bytes("controller/acting".utf8)
    static let ids = Bytes("controller/ids".utf8)
    public static let restored = Bytes("controller/restored".utf8)
    static let unconfirmed = Bytes("controller/unconfirmed".utf8)
    static let home = Bytes("controller/home".utf8)
    static let repairPause = Bytes("controller/repair-pause".utf8)

    public static let auditHead = Bytes("controller/audit".utf8)
    public static let nextOperation = Bytes("controller/operations".utf8)
    static let formatVersion = FormatVersionMarker.key

    static let nodePrefix = Bytes("node/".utf8)
    static let groupPrefix = Bytes("group/".utf8)
    static let tablePrefix = Bytes("table/".utf8)
    static let shardPrefix = Bytes("shard/".utf8)
    static let ownersPrefix = Bytes("owners/".utf8)
    static let nominationPrefix = Bytes("nomination/".utf8)
    static let operationPrefix = Bytes("operation/".utf8)
    static let retiredPrefix = Bytes("retired/".utf8)
    static let formerPrefix = Bytes("former/".utf8)
    public static let heldPrefix = Bytes("held/".utf8)
    public static let decisionPrefix = Bytes("decision/".utf8)
    public static let settingPrefix = Bytes("setting/".utf8)
    public static let historyPrefix = Bytes("history/".utf8)
    static let coldPrefix = Bytes("cold/".utf8)
    public static let weightPrefix = Bytes("weight/".utf8)
    public static let maintenancePrefix = Bytes("maintenance/".utf8)
    public static let auditPrefix = Bytes("audit/".utf8)
    public static let security = Bytes("security".utf8)
    public static let tokenPrefix = Bytes("token/".utf8)
    public static let identityPrefix = Bytes("identity/".utf8)
    static let apiTokenPrefix = Bytes("api-token/".utf8)
    static let idempotencyPrefix = Bytes("idempotency/".utf8)
    public static let quotaPrefix = Bytes("quota/".utf8)
    static let probationPrefix = Bytes("probation/".utf8)
    static let stopPrefix = Bytes("stop/".utf8)
    static let zoneWaitPrefix = Bytes("zone-wait/".utf8)
    static let copyPrefix = Bytes("copy/".utf8)
    static let outvotedPrefix = Bytes("outvoted/".utf8)
    static let disputePrefix = Bytes("dispute/".utf8)
    static let routerPrefix = Bytes("router/".utf8)

    static func node(_ id: NodeID) -> Bytes { key(nodePrefix, id.rawValue) }
    static func group(_ id: GroupID) -> Bytes { key(groupPrefix, id.rawValue) }
    static func table(_ id: TableID) -> Bytes { key(tablePrefix, id.rawValue) }
    static func shard(_ id: ShardID) -> Bytes { key(shardPrefix, id.rawValue) }
    static func owners(_ id: ShardID) -> Bytes { key(ownersPrefix, id.rawValue) }
    public static func nomination(_ id: GroupID) -> Bytes { key(nominationPrefix, id.rawValue) }

    public static func operation(_ id: OperationID) -> Bytes { key(operationPrefix, id.rawValue) }
    static func retired(_ id: ReplicaID) -> Bytes { key(retiredPrefix, id.rawValue) }
    public static func former(_ id: OperationID) -> Bytes { key(formerPrefix, id.rawValue) }
    static func copy(_ id: ReplicaID) -> Bytes { key(copyPrefix, id.rawValue) }
    static func outvoted(_ id: ReplicaID) -> Bytes { key(outvotedPrefix, id.rawValue) }
    static func dispute(_ id: ShardID) -> Bytes { key(disputePrefix, id.rawValue) }
    static func held(_ id: NodeID) -> Bytes { key(heldPrefix, id.rawValue) }
    public static func setting(_ name: String) -> Bytes { settingPrefix + Bytes(name.utf8) }
    static func history(_ id: ShardID) -> Bytes { key(historyPrefix, id.rawValue) }
    static func cold(_ upper: ShardID) -> Bytes { key(coldPrefix, upper.rawValue) }
    static func weight(_ id: NodeID) -> Bytes { key(weightPrefix, id.rawValue) }
    static func maintenance(_ id: NodeID) -> Bytes { key(maintenancePrefix, id.rawValue) }
    static func probation(_ id: NodeID) -> Bytes { key(probationPrefix, id.rawValue) }
    static func stop(_ id: NodeID) -> Bytes { key(stopPrefix, id.rawValue) }
    static func zoneWait(_ id: NodeID) -> Bytes { key(zoneWaitPrefix, id.rawValue) }
    static func router(_ slot: UInt32) -> Bytes { key(routerPrefix, slot) }
    public static func decision(_ number: UInt64) -> Bytes { key(decisionPrefix, number) }
    static func audit(_ number: UInt64) -> Bytes { key(auditPrefix, number) }
    static func token(_ number: UInt64) -> Bytes { key(tokenPrefix, number) }
    static func apiToken(_ name: String) -> Bytes { apiTokenPrefix + Bytes(name.utf8) }
    static func idempotency(_ key: String) -> Bytes { idempotencyPrefix + Bytes(key.utf8) }
    static func quota(_ subject: QuotaSubject) -> Bytes {
        quotaPrefix + Bytes("\(subject.kind.name)/\(subject.name)".utf8)
    }
    public static func identity(_ identity: Identity) -> Bytes {
        identityPrefix + Bytes("\(identity.kind.rawValue)/\(identity.name)".utf8)
    }

    /// Returns the 4-byte big-endian ID at the end of a metadata key.
    public static func number(of key: Bytes) -> UInt32 {
        key.suffix(4).reduce(UInt32(0)) { $0 << 8 | UInt32($1) }
    }

    private static func key(_ prefix: Bytes, _ id: some FixedWidthInteger) -> Bytes {
        prefix + withUnsafeBytes(of: id.bigEndian) { Bytes($0) }
    }
}

/// The next id of each kind. Ids are never reused: a counter only increases, and is stored together
/// with the record that uses the id.
public struct IDAllocators: Hashable, Sendable {
    public var node: UInt32 = 1
    public var group: UInt32 = 1
    public var replica: UInt32 = 1
    public var table: UInt32 = 1
    public var shard: UInt32 = 1

    public static func take<ID: IntegerIdentity>(_ counter: inout UInt32) -> ID
    where ID.RawValue == UInt32 {
        precondition(counter < UInt32.max)
        defer { counter += 1 }
        return ID(rawValue: counter)
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(node)
        writer.write(group)
        writer.write(replica)
        writer.write(table)
        writer.write(shard)
    }

    init() {}

    init(from reader: inout ByteReader) throws(DatabaseError) {
        node = try reader.readUInt32()
        group = try reader.readUInt32()
        replica = try reader.readUInt32()
        table = try reader.readUInt32()
        shard = try reader.readUInt32()
    }
}

/// The stored record of a group, including which of its replicas were created.
public struct GroupRecord: Hashable, Sendable {
    public var group: Group
    /// Bit i is set once the replica `members[i]` has been created. A replica is never created twice, because a replica
    /// that lost its data must not return empty under its old ID.
    var createdMask: UInt8
    /// The number of replicas that the group should have. It may have fewer placements.
    public var wanted: UInt8
    /// In a quorum group, the replicas besides the owners: hint replicas and joining owners.
    var others: [Placement] = []

    /// All replicas of the group: those in `group.placements`, followed by `others`.
    var members: [Placement] { others.isEmpty ? group.placements : group.placements + others }

    var isComplete: Bool {
        createdMask == UInt8((1 << (group.placements.count + others.count)) - 1)
    }

    /// The created replicas among `others`. They store hints for unavailable owners, except that the list also includes
    /// the new replica while an owner is being replaced.
    var hintReplicas: [ReplicaID] {
        zip(members.indices, members).dropFirst(group.placements.count)
            .filter { createdMask & (1 << $0.0) != 0 }.map(\.1.replica)
    }

    /// Replaces the group's lists of replicas, and updates `createdMask`. Replicas that were already listed keep their
    /// bit, and new ones are marked as already created.
    mutating func setReplicas(_ placements: [Placement], others: [Placement]) {
        let before = self
        group.placements = placements
        self.others = others
        createdMask = 0
        for (index, placement) in members.enumerated() {
            let former = before.members.firstIndex { $0.replica == placement.replica }
            if former.map({ before.createdMask & (1 << $0) != 0 }) ?? true {
                createdMask |= 1 << index
            }
        }
    }

    /// The group as published in the cluster map. Its placements include `others`, because any of these replicas may
    /// own one of its shards.
    var shown: Group {
        var shown = group
        if !others.isEmpty { shown.placements = members.sorted { $0.replica < $1.replica } }
        return shown
    }

    func encode(into writer: inout ByteWriter) {
        group.encode(into: &writer)
        writer.write(createdMask)
        writer.write(wanted)
        guard !group.isRaftGroup else { return }
        writer.write(list: others) { writer, placement in placement.encode(into: &writer) }
    }

    /// Creates a record. `wanted`, the group's intended number of replicas, defaults to its number of placements.
    public init(group: Group, createdMask: UInt8 = 0, wanted: Int? = nil, others: [Placement] = [])
    {
        self.group = group
        self.others = others
        self.createdMask = createdMask
        self.wanted = UInt8(wanted ?? group.placements.count)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try Group(from: &reader)
        guard group.placements.count <= 7 else {
            throw DatabaseError(
                .malformed, "corrupt group record: too many replicas (\(group.placements.count))")
        }
        createdMask = try reader.readUInt8()
        // Records of earlier versions lack the field, and describe groups with all their replicas.
        wanted = reader.isAtEnd ? UInt8(group.placements.count) : try reader.readUInt8()
        guard !group.isRaftGroup else { return }
        others = try reader.readList(elementBytesMin: 9, Placement.init(from:))
        guard members.count <= 8 else {
            throw DatabaseError(
                .malformed, "corrupt group record: too many replicas (\(members.count))")
        }
    }
}

/// The controller's latest choice of a leader candidate and term for a group. It is stored so that no later nomination
/// reuses the term.
public struct Nomination: Hashable, Sendable {
    public var term: Term
    var nominee: ReplicaID

    public func encode(into writer: inout ByteWriter) {
        writer.write(term)
        writer.write(nominee)
    }

    public init(term: Term, nominee: ReplicaID) {
        self.term = term
        self.nominee = nominee
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        term = try reader.read()
        nominee = try reader.read()
    }
}

/// All of the controller's durable records, decoded from a snapshot of the metadata store.
public struct DurableState {
    public var cluster: UInt64 = 0
    public var term: Term = .none
    var termRevision: Revision = .none
    var activeController: (holder: String, revision: Revision)?
    var unconfirmed: MetadataCheck.Mark?
    public var ids = IDAllocators()
    /// After a metadata restore, the lost metadata may have issued node IDs below this one. It is
    /// `.none` without a restore.
    var issuedBelow = NodeID.none
    /// The time of the last metadata restore in milliseconds since 1970, or 0.
    var restoredAt: UInt64 = 0
    public var nodes: [Node] = []
    public var groups: [GroupRecord] = []
    public var tables: [Table] = []
    public var shards: [Shard] = []
    var owners: [OwnerRecord] = []
    public var nominations: [(GroupID, Nomination)] = []
    public var nextOperation: UInt32 = 1
    public var operations: [OperationRecord] = []
    public var retired: [RetiredReplica] = []
    var former: [FormerShard] = []
    var copies: [(replica: ReplicaID, group: GroupID, tables: UnconfirmedTables)] = []
    var outvoted: [(replica: ReplicaID, group: GroupID)] = []
    var disputes: [ShardDispute] = []
    var held: [NodeID] = []
    public var decisions: [Decision] = []
    public var settings: [(name: String, value: String)] = []
    var histories: [ShardHistory] = []
    var cold: [ColdBoundary] = []
    var weights: [(NodeID, UInt8)] = []
    /// When each node's maintenance ends, in milliseconds since 1970.
    var maintenances: [(NodeID, UInt64)] = []
    var probations: [(NodeID, Probation.Record)] = []
    /// When each cleanly stopped node shut down, in milliseconds since 1970. Likewise, `zoneWaits` holds when each
    /// node's repair was first postponed. See `StoredTimer`.
    var stops: [(node: NodeID, at: UInt64)] = []
    var zoneWaits: [(node: NodeID, at: UInt64)] = []
    var repairPause: UInt64?
    var clockMark: ClockCheckpoint?
    var admissions: [PendingAdmission] = []
    var auditHead = AuditHead()
    public var formatUpgrade = FormatUpgrade()
    public var security = Security()
    public var apiTokens: [APIToken] = []
    var idempotencyRecords: [IdempotencyRecord] = []
    public var quotas: [Quota] = []
    var routers: [(slot: UInt32, member: RouterMember)] = []

    /// The state of an empty store.
    init() {}

    /// Decodes all records. Throws `.newer` if a later release wrote them, and `.storageFailed`,
    /// naming the record, if one cannot be read.
    public init(_ snapshot: MetadataSnapshot) throws(DatabaseError) {
        let level = snapshot.records.first { $0.key == StoreKey.formatVersion }
        if let mark = level.flatMap({ try? FormatVersionMarker($0.value) }) {
            _ = try mark.known(in: "the metadata")
        }
        for record in snapshot.records {
            do throws(DatabaseError) {
                try load(record)
            } catch {
                throw DatabaseError(
                    .storageFailed,
                    "metadata record \(String(decoding: record.key, as: UTF8.self)): "
                        + error.message)
            }
        }
    }

    private mutating func load(_ record: MetadataRecord) throws(DatabaseError) {
        let key = record.key
        let value = record.value
        if key == StoreKey.cluster {
            cluster = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                try reader.readUInt64()
            }
        } else if key == StoreKey.term {
            termRevision = record.modRevision
            term = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                let term: Term = try reader.read()
                _ = try reader.readString()
                return term
            }
        } else if key == StoreKey.activeController {
            activeController = (String(decoding: value, as: UTF8.self), record.modRevision)
        } else if key == StoreKey.unconfirmed {
            unconfirmed = try ByteReader.decode(value, MetadataCheck.Mark.init(from:))
        } else if key == StoreKey.ids {
            ids = try ByteReader.decode(value, IDAllocators.init(from:))
        } else if key == StoreKey.restored {
            (issuedBelow, restoredAt) = try ByteReader.decode(value) {
                (reader) throws(DatabaseError) in
                (try reader.read(), try reader.readUInt64())
            }
        } else if key.starts(with: StoreKey.nodePrefix) {
            nodes.append(try ByteReader.decode(value, Node.init(from:)))
        } else if key.starts(with: StoreKey.groupPrefix) {
            groups.append(try ByteReader.decode(value, GroupRecord.init(from:)))
        } else if key.starts(with: StoreKey.tablePrefix) {
            tables.append(try ByteReader.decode(value, Table.init(from:)))
        } else if key.starts(with: StoreKey.shardPrefix) {
            shards.append(try ByteReader.decode(value, Shard.init(from:)))
        } else if key.starts(with: StoreKey.ownersPrefix) {
            let shard = ShardID(StoreKey.number(of: key))
            owners.append(
                try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                    try OwnerRecord(shard, from: &reader)
                })
        } else if key.starts(with: StoreKey.nominationPrefix) {
            let id = StoreKey.number(of: key)
            let nomination = try ByteReader.decode(value, Nomination.init(from:))
            nominations.append((GroupID(id), nomination))
        } else if key == StoreKey.nextOperation {
            nextOperation = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                try reader.readUInt32()
            }
        } else if key == StoreKey.auditHead {
            auditHead = try ByteReader.decode(value, AuditHead.init(from:))
        } else if try formatUpgrade.load(key, value) {
            // This precedes the settings, because some of its keys are among them.
        } else if try security.load(key, value) {
            // `security` has stored the record.
        } else if let admission = PendingAdmission(record) {
            admissions.append(admission)
        } else if key == ClockCheckpoint.key {
            clockMark = ClockCheckpoint(value)
        } else if key.starts(with: StoreKey.auditPrefix) || key == StoreKey.home {
            // These are read from the store on demand.
        } else if key.starts(with: StoreKey.operationPrefix) {
            operations.append(try ByteReader.decode(value, OperationRecord.init(from:)))
        } else if key.starts(with: StoreKey.retiredPrefix) {
            retired.append(try ByteReader.decode(value, RetiredReplica.init(from:)))
        } else if key.starts(with: StoreKey.formerPrefix) {
            former.append(try ByteReader.decode(value, FormerShard.init(from:)))
        } else if key.starts(with: StoreKey.apiTokenPrefix) {
            apiTokens.append(try ByteReader.decode(value, APIToken.init(from:)))
        } else if key.starts(with: StoreKey.idempotencyPrefix) {
            idempotencyRecords.append(try ByteReader.decode(value, IdempotencyRecord.init(from:)))
        } else if key.starts(with: StoreKey.quotaPrefix) {
            quotas.append(try ByteReader.decode(value, Quota.init(from:)))
        } else if key.starts(with: StoreKey.routerPrefix) {
            routers.append((StoreKey.number(of: key), try RouterMember(decoding: value)))
        } else if key.starts(with: StoreKey.heldPrefix) {
            held.append(NodeID(StoreKey.number(of: key)))
        } else if key.starts(with: StoreKey.decisionPrefix) {
            decisions.append(try ByteReader.decode(value, Decision.init(from:)))
        } else if key.starts(with: StoreKey.settingPrefix) {
            settings.append(
                (
                    String(decoding: key.dropFirst(StoreKey.settingPrefix.count), as: UTF8.self),
                    String(decoding: value, as: UTF8.self)
                ))
        } else if key.starts(with: StoreKey.historyPrefix) {
            let shard = ShardID(StoreKey.number(of: key))
            histories.append(
                try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                    try ShardHistory(shard, from: &reader)
                })
        } else if key.starts(with: StoreKey.coldPrefix) {
            let upper = ShardID(StoreKey.number(of: key))
            cold.append(
                try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                    try ColdBoundary(upper, from: &reader)
                })
        } else if key.starts(with: StoreKey.weightPrefix) {
            let weight = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                try reader.readUInt8()
            }
            weights.append((NodeID(StoreKey.number(of: key)), weight))
        } else if key.starts(with: StoreKey.maintenancePrefix) {
            let until = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                try reader.readUInt64()
            }
            maintenances.append((NodeID(StoreKey.number(of: key)), until))
        } else if key.starts(with: StoreKey.stopPrefix) {
            stops.append((NodeID(StoreKey.number(of: key)), try StoredTimer.start(in: value)))
        } else if key.starts(with: StoreKey.zoneWaitPrefix) {
            zoneWaits.append((NodeID(StoreKey.number(of: key)), try StoredTimer.start(in: value)))
        } else if key.starts(with: StoreKey.copyPrefix) {
            let (group, tables) = try ByteReader.decode(value) {
                (reader) throws(DatabaseError) -> (GroupID, UnconfirmedTables) in
                (try reader.read(), try UnconfirmedTables(from: &reader))
            }
            copies.append((ReplicaID(StoreKey.number(of: key)), group, tables))
        } else if key.starts(with: StoreKey.outvotedPrefix) {
            let group = try ByteReader.decode(value) { (reader) throws(DatabaseError) -> GroupID in
                try reader.read()
            }
            outvoted.append((ReplicaID(StoreKey.number(of: key)), group))
        } else if key.starts(with: StoreKey.disputePrefix) {
            disputes.append(try ByteReader.decode(value, ShardDispute.init(from:)))
        } else if key == StoreKey.repairPause {
            repairPause = try StoredTimer.start(in: value)
        } else if key.starts(with: StoreKey.probationPrefix) {
            let probation = try ByteReader.decode(value, Probation.Record.init(from:))
            probations.append((NodeID(StoreKey.number(of: key)), probation))
        } else {
            throw DatabaseError(
                .malformed, "unknown record type: it is corrupt or was written by a newer version")
        }
    }
}

extension MetadataTransaction {
    public mutating func put(
        _ key: Bytes, lease: LeaseID = .none, _ body: (inout ByteWriter) -> Void
    ) {
        var writer = ByteWriter()
        body(&writer)
        changes.append(.put(key: key, value: writer.take(), lease: lease))
    }

    public mutating func put(_ node: Node) {
        put(StoreKey.node(node.id)) { node.encode(into: &$0) }
    }
    public mutating func put(_ record: GroupRecord) {
        put(StoreKey.group(record.group.id)) { record.encode(into: &$0) }
    }
    public mutating func put(_ table: Table) {
        put(StoreKey.table(table.id)) { table.encode(into: &$0) }
    }
    public mutating func put(_ shard: Shard) {
        put(StoreKey.shard(shard.id)) { shard.encode(into: &$0) }
    }
    mutating func put(_ owners: OwnerRecord) {
        put(StoreKey.owners(owners.shard)) { owners.encode(into: &$0) }
    }
    public mutating func put(_ retired: RetiredReplica) {
        put(StoreKey.retired(retired.replica)) { retired.encode(into: &$0) }
    }
    public mutating func put(_ ids: IDAllocators) { put(StoreKey.ids) { ids.encode(into: &$0) } }
}
