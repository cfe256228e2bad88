// A snapshot of the active controller's knowledge for what-if planning: the records that its
// decisions depend on, and each node's last report. FleetCore continues from it with simulated
// nodes.
//
// The records that leave the controller are listed here by key, and include no password, key,
// certificate or token. Quorum tables are left out, because FleetCore simulates only Raft groups.

import KVBase
import ShardCore

public struct ClusterCopy: Hashable, Sendable {
    /// A node that sends heartbeats to the controller.
    public struct Member: Hashable, Sendable {
        public var registration: NodeRegistration
        /// A heartbeat that combines all of the node's recent reports.
        public var heartbeat: NodeHeartbeat

        public init(registration: NodeRegistration, heartbeat: NodeHeartbeat) {
            self.registration = registration
            self.heartbeat = heartbeat
        }
    }

    /// The version of the copy's binary encoding. The decoder rejects any other version.
    private static let form: UInt8 = 1

    /// The copy includes all records with these key prefixes.
    private static let prefixes = [
        StoreKey.nodePrefix, StoreKey.groupPrefix, StoreKey.tablePrefix, StoreKey.shardPrefix,
        StoreKey.nominationPrefix, StoreKey.operationPrefix, StoreKey.retiredPrefix,
        StoreKey.formerPrefix, StoreKey.heldPrefix, StoreKey.decisionPrefix,
        StoreKey.settingPrefix, StoreKey.historyPrefix, StoreKey.coldPrefix,
        StoreKey.weightPrefix, StoreKey.maintenancePrefix, StoreKey.probationPrefix,
        StoreKey.stopPrefix, StoreKey.zoneWaitPrefix,
    ]
    private static let keys = [
        StoreKey.cluster, StoreKey.term, StoreKey.ids, StoreKey.restored, StoreKey.nextOperation,
        StoreKey.formatVersion, StoreKey.repairPause,
    ]
    /// The metadata keys and key prefixes whose records a copy includes.
    public static var places: [Bytes] { keys + prefixes }

    /// When the copy was made, in Unix milliseconds.
    public var at: UInt64
    public var revision: Revision
    /// The controller's settings. Only those from the configuration file that affect planning are encoded.
    public var settings: ControllerSettings
    public var records: [MetadataRecord]
    /// The live nodes, in order of their IDs.
    public var members: [Member]
    /// The rate of the most recent shard copy in bytes per second, or nil if none was timed. `replicaCopyRate` is the
    /// same for replica copies.
    public var shardCopyRate: UInt64?
    public var replicaCopyRate: UInt64?

    /// Takes a snapshot of the controller's state. `records` is the stored metadata, at roughly the controller's
    /// revision. Only the records under `places` are kept, except those of quorum tables.
    public init(of controller: Controller, _ records: [MetadataRecord], now: Instant) {
        at = controller.records.wallClock(now)
        revision = controller.revision
        settings = controller.settings
        self.records = records.filter { record in
            Self.keys.contains(record.key)
                || Self.prefixes.contains { record.key.starts(with: $0) }
                    && controller.records.isOfRaftGroup(record.key)
        }
        members = controller.records.members()
        shardCopyRate = controller.records.operations.rates.shard
        replicaCopyRate = controller.records.operations.rates.replica
    }

    // MARK: Bytes

    public func encode() -> Bytes {
        var writer = ByteWriter()
        writer.write(Self.form)
        writer.write(at)
        writer.write(revision)
        writer.write(UInt32(settings.groupsInitial))
        writer.write(UInt8(settings.replicasDefault))
        writer.write(settings.repairs)
        for time in [
            settings.nodeSuspectAfter, settings.nodeDownAfter, settings.repairAfter,
            settings.degradedAfter,
        ] { writer.write(time.count) }
        writer.write(list: records) { writer, record in
            writer.write(record.key)
            writer.write(record.value)
        }
        writer.write(list: members) { writer, member in
            // Each is length-prefixed, because later versions append fields.
            var one = ByteWriter()
            member.registration.encode(into: &one)
            writer.write(one.take())
            member.heartbeat.encode(into: &one)
            writer.write(one.take())
        }
        writer.write(shardCopyRate ?? 0)
        writer.write(replicaCopyRate ?? 0)
        if !settings.allowsHandovers { writer.write(false) }
        return writer.take()
    }

    /// Decodes a copy. Throws `.newer` if it was written in another version of the encoding.
    public init(_ bytes: Bytes) throws(DatabaseError) {
        self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            try ClusterCopy(from: &reader)
        }
    }

    private init(from reader: inout ByteReader) throws(DatabaseError) {
        let form = try reader.readUInt8()
        guard form == Self.form else {
            throw DatabaseError(
                .newer,
                "the controller and this kvctl have different versions; use the kvctl installed "
                    + "with the controller")
        }
        at = try reader.readUInt64()
        let revision: Revision = try reader.read()
        self.revision = revision
        settings = ControllerSettings(name: "controller")
        settings.groupsInitial = Int(try reader.readUInt32())
        settings.replicasDefault = Int(try reader.readUInt8())
        settings.repairs = try reader.readBool()
        settings.nodeSuspectAfter = Nanoseconds(try reader.readUInt64())
        settings.nodeDownAfter = Nanoseconds(try reader.readUInt64())
        settings.repairAfter = Nanoseconds(try reader.readUInt64())
        settings.degradedAfter = Nanoseconds(try reader.readUInt64())
        records = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            MetadataRecord(
                key: try reader.readBytes(), value: try reader.readBytes(),
                createRevision: revision, modRevision: revision, lease: .none)
        }
        members = try reader.readList(elementBytesMin: 8) { (reader) throws(DatabaseError) in
            // Unknown trailing bytes are ignored.
            var registration = ByteReader(try reader.readSlice())
            var heartbeat = ByteReader(try reader.readSlice())
            return Member(
                registration: try NodeRegistration(from: &registration),
                heartbeat: try NodeHeartbeat(from: &heartbeat))
        }
        let paces = (try reader.readUInt64(), try reader.readUInt64())
        shardCopyRate = paces.0 == 0 ? nil : paces.0
        replicaCopyRate = paces.1 == 0 ? nil : paces.1
        if !reader.isAtEnd { settings.allowsHandovers = try reader.readBool() }
    }
}

extension ClusterRecords {
    fileprivate func isOfRaftGroup(_ key: Bytes) -> Bool {
        let id = StoreKey.number(of: key)
        func isRaftGroup(_ group: GroupID) -> Bool { groups[group]?.record.isRaftGroup != false }
        if key.starts(with: StoreKey.groupPrefix) { return isRaftGroup(GroupID(id)) }
        if key.starts(with: StoreKey.tablePrefix) { return tables[TableID(id)]?.quorum == nil }
        if key.starts(with: StoreKey.shardPrefix) { return owners[ShardID(id)] == nil }
        if key.starts(with: StoreKey.operationPrefix) {
            return operations[OperationID(id)].map { isRaftGroup($0.record.group) } ?? true
        }
        return true
    }

    /// Returns every live node that has reported, with a heartbeat rebuilt from its latest reports.
    fileprivate func members() -> [ClusterCopy.Member] {
        // For look-up only.
        var reported: [NodeID: (sizes: [ShardReport], loads: [ShardLoad], copies: [CopyReport])] =
            [:]
        func leader(of shard: ShardID) -> NodeID {
            shards[shard].flatMap { groups[$0.group]?.leader.node } ?? .none
        }
        for size in shards.reports.elements {
            reported[leader(of: size.shard), default: ([], [], [])].sizes.append(size)
        }
        for load in loads.shards.elements {
            reported[leader(of: load.shard), default: ([], [], [])].loads.append(load)
        }
        for copy in shards.copies.elements {
            reported[leader(of: copy.shard), default: ([], [], [])].copies.append(copy)
        }
        return nodes.elements.filter { $0.isLive && $0.hasReported }.map { node in
            let id = node.record.id
            let own = reported[id] ?? ([], [], [])
            let led = node.groups.filter { groups[$0]?.leader.node == id }
            return ClusterCopy.Member(
                registration: NodeRegistration(
                    node: id, cluster: clusterID, incarnation: node.incarnation,
                    name: node.record.name, rpcAddress: node.record.rpcAddress,
                    adminAddress: node.record.adminAddress, zone: node.record.zone,
                    isSpare: node.record.isSpare, diskPaths: node.disks.map(\.path)),
                heartbeat: NodeHeartbeat(
                    node: id, incarnation: node.incarnation, sequence: node.sequence,
                    mapRevision: node.mapRevision, loopDelay: node.loopDelay, disks: node.disks,
                    replicas: reports(of: node), shards: own.sizes,
                    load: LoadReport(
                        groups: led.compactMap { loads.groups[$0] }, shards: own.loads),
                    copies: own.copies, marked: node.marked,
                    silentFollowers: node.silentFollowers))
        }
    }

    /// Returns the node's replica reports, including those of replicas that operations are adding.
    private func reports(of node: NodeStatus) -> [ReplicaReport] {
        let id = node.record.id
        let placed = node.groups.compactMap { groups[$0] }.filter(\.record.isRaftGroup).compactMap {
            status in status.placementIndex(node: id).flatMap { status.reports[$0] }
        }
        let coming = operations.open.filter { $0.record.new.node == id }.compactMap {
            groups.joiningReplicas[$0.record.new.replica]
        }
        return placed + coming
    }
}
