// Summarizes a state of the metadata for operators who inspect a backup.

import ControllerCore
import KVBase
import ShardCore

public struct MetadataSummary: Hashable, Sendable {
    public struct TableLine: Hashable, Sendable {
        public var name: String
        public var id: UInt32
        public var state: String
        public var shards: Int
    }

    /// The cluster id, as 16 hexadecimal digits.
    public var cluster: String
    public var controllerTerm: UInt64
    public var records: Int
    public var nodes: [String]
    public var groups: Int
    public var shards: Int
    public var openOperations: Int
    public var tables: [TableLine]

    /// Summarizes the records. Throws the same errors as `DurableState.init`.
    public init(_ records: [MetadataRecord]) throws(DatabaseError) {
        let state = try DurableState(MetadataSnapshot(revision: .none, records: records))
        cluster = hex(state.cluster)
        controllerTerm = state.term.rawValue
        self.records = records.count
        nodes = state.nodes.map(\.name)
        groups = state.groups.count
        shards = state.shards.count
        openOperations = state.operations.count { !$0.isFinished }
        var counts: [TableID: Int] = [:]
        for shard in state.shards { counts[shard.table, default: 0] += 1 }
        tables = state.tables.map {
            TableLine(
                name: $0.name, id: $0.id.rawValue, state: "\($0.state)", shards: counts[$0.id] ?? 0)
        }
    }

    /// Returns the term of the last controller that became active.
    public static func controllerTerm(_ records: [MetadataRecord]) throws(DatabaseError) -> Term {
        let own = records.filter { $0.key == StoreKey.term }
        return try DurableState(MetadataSnapshot(revision: .none, records: own)).term
    }

    /// Returns the RPC address of every node, as `host:port`.
    public static func nodeAddresses(
        _ records: [MetadataRecord]
    ) throws(DatabaseError) -> [String] {
        try DurableState(MetadataSnapshot(revision: .none, records: records)).nodes
            .map(\.rpcAddress)
    }
}
