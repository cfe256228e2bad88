// Nodes' reports of the load on the groups that they lead, which drive splits and moves.

import KVBase

/// Requests per second of one group, as its leader counted them over the last seconds.
public struct GroupLoad: Hashable, Sendable {
    public var group: GroupID
    public var reads: UInt32
    public var writes: UInt32
    public var cost: LoadCost

    /// Creates a group's load from requests per second. A nil `cost` is estimated from them, assuming small requests.
    public init(group: GroupID, reads: UInt32, writes: UInt32, cost: LoadCost? = nil) {
        self.group = group
        self.reads = reads
        self.writes = writes
        self.cost = cost ?? LoadCost(reads: UInt64(reads), writes: UInt64(writes))
    }

    public var operations: UInt64 { UInt64(reads) + UInt64(writes) }
}

/// The requests per second of one shard, and their distribution over its keys.
public struct ShardLoad: Hashable, Sendable {
    /// Longer keys are not sampled, so that a report stays small.
    public static let sampledKeyBytesMax = 1_024

    public var shard: ShardID
    public var epoch: Epoch
    public var reads: UInt32
    public var writes: UInt32
    /// The routed key that divides the sampled requests in half. It lies inside the shard, above the shard's start key.
    /// Nil if there are too few samples or no such key.
    public var median: Bytes?
    /// The routed key with the largest share of the sampled requests. Nil if no key has a tenth or more.
    public var hottest: Bytes?
    public var hottestPercent: UInt8
    /// The distribution of the cost over the keys, according to the samples.
    public var spread: KeySpread
    public var cost: LoadCost

    /// Creates a shard's load from requests per second. A nil `cost` is estimated from them, assuming small requests.
    public init(
        shard: ShardID, epoch: Epoch, reads: UInt32, writes: UInt32, median: Bytes? = nil,
        hottest: Bytes? = nil, hottestPercent: UInt8 = 0, spread: KeySpread = KeySpread(),
        cost: LoadCost? = nil
    ) {
        self.shard = shard
        self.epoch = epoch
        self.reads = reads
        self.writes = writes
        self.median = median
        self.hottest = hottest
        self.hottestPercent = hottestPercent
        self.spread = spread
        self.cost = cost ?? LoadCost(reads: UInt64(reads), writes: UInt64(writes))
    }

    public var operations: UInt64 { UInt64(reads) + UInt64(writes) }
}

/// The load of all groups and shards that a node leads. It replaces the node's previous report.
public struct LoadReport: Hashable, Sendable, ByteCodable {
    /// The most shards in a report, which names only the busiest so that its size is bounded.
    public static let shardsMax = 64
    /// The most shards in a report's `heat` list, which feeds the load history. It exceeds `shardsMax` because these
    /// entries are smaller.
    public static let heatMax = 1_024
    /// The number of costliest shards whose key distribution has `KeySpread.fineParts` parts.
    public static let fineSpreadsMax = 8

    public var groups: [GroupLoad]
    /// The shards that had requests, costliest first.
    public var shards: [ShardLoad]
    /// The load of the busiest shards, sent every ten seconds at the end of the heartbeat.
    public var heat: [ShardHeat]
    /// The node's CPU use and stalls.
    public var vitals: NodeVitals?
    /// The latency and packet loss of the links to other nodes. Sent only with `timings`.
    public var links: [LinkMeasurement] = []
    /// The measured CPU times.
    public var timings: LoadTimings?
    /// The groups in which `ACKS ALL` writes have failed because a replica is still missing. Sent
    /// only with `timings`.
    public var blockedGroups: [GroupID] = []

    public init(
        groups: [GroupLoad], shards: [ShardLoad], heat: [ShardHeat] = [], vitals: NodeVitals? = nil
    ) {
        self.groups = groups
        self.shards = shards
        self.heat = heat
        self.vitals = vitals
    }

    /// Whether `encodeCosts` is needed: the report has vitals, timings, or costs that differ from
    /// the estimate that a reader derives from the request counts.
    var hasCosts: Bool {
        func isDerived(_ cost: LoadCost, _ reads: UInt32, _ writes: UInt32) -> Bool {
            cost == LoadCost(reads: UInt64(reads), writes: UInt64(writes))
        }
        return vitals != nil || timings != nil
            || !groups.allSatisfy { isDerived($0.cost, $0.reads, $0.writes) }
            || !shards.allSatisfy { isDerived($0.cost, $0.reads, $0.writes) }
    }

    /// Encodes, at the end of the heartbeat, a cost for each group and shard, the vitals, and a list of table IDs that
    /// release 0.5 expects but does not need.
    func encodeCosts(into writer: inout ByteWriter) {
        for group in groups { group.cost.encode(into: &writer) }
        for shard in shards { shard.cost.encode(into: &writer) }
        writer.write(optional: vitals)
        writer.write(list: [TableID]())
    }

    mutating func readCosts(from reader: inout ByteReader) throws(DatabaseError) {
        for index in groups.indices { groups[index].cost = try LoadCost(from: &reader) }
        for index in shards.indices { shards[index].cost = try LoadCost(from: &reader) }
        vitals = try reader.readOptional(NodeVitals.self)
        _ = try reader.readList(of: TableID.self, elementBytesMin: 4)
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(list: groups) { writer, load in
            writer.write(load.group)
            writer.write(load.reads)
            writer.write(load.writes)
        }
        writer.write(list: shards) { writer, load in
            writer.write(load.shard)
            writer.write(load.epoch)
            writer.write(load.reads)
            writer.write(load.writes)
            writer.write(load.median)
            writer.write(load.hottest)
            writer.write(load.hottestPercent)
            load.spread.encode(into: &writer)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        heat = []
        groups = try reader.readList(elementBytesMin: 12) { (reader) throws(DatabaseError) in
            GroupLoad(
                group: try reader.read(), reads: try reader.readUInt32(),
                writes: try reader.readUInt32())
        }
        shards = try reader.readList(elementBytesMin: 23) { (reader) throws(DatabaseError) in
            ShardLoad(
                shard: try reader.read(), epoch: try reader.read(),
                reads: try reader.readUInt32(), writes: try reader.readUInt32(),
                median: try reader.readOptionalBytes(), hottest: try reader.readOptionalBytes(),
                hottestPercent: try reader.readUInt8(), spread: try KeySpread(from: &reader))
        }
    }
}
