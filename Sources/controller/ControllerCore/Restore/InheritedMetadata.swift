// Metadata that a new cluster inherits from a lost one.

import KVBase
import SecurityCore
import ShardCore

public struct InheritedMetadata: Sendable {
    /// 16 hexadecimal digits: the cluster that it was.
    public var cluster: String
    /// That can be changed at run time.
    public var settings: [(name: String, value: String)]
    public var users: [User]
    public var revocations: [Revocation]
    public var quotas: [Quota]
    /// In any state.
    public var tables: [Table]
    public var nextTable: TableID

    /// Throws as `DurableState`.
    public init(_ records: [MetadataRecord]) throws(DatabaseError) {
        let state = try DurableState(MetadataSnapshot(revision: .none, records: records))
        cluster = hex(state.cluster)
        settings = state.settings.filter { RuntimeSetting.named($0.name) != nil }
        users = state.security.state.users
        revocations = state.security.state.revocations
        quotas = state.quotas
        tables = state.tables
        nextTable = TableID(state.ids.table)
    }
}
