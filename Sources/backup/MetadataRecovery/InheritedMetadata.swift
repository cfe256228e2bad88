// Metadata that a new cluster inherits from a lost one.

import ControllerCore
import KVBase
import SecurityCore
import ShardCore

public struct InheritedMetadata: Sendable {
    /// The id of the former cluster, as 16 hexadecimal digits.
    public var cluster: String
    /// The former cluster's stored values of the settings that can be changed at run time.
    public var settings: [(name: String, value: String)]
    public var users: [User]
    public var revocations: [Revocation]
    /// The CA that issued certificates last, or nil if the cluster had none.
    public var signingAuthority: CertificateAuthority?
    public var quotas: [Quota]
    /// All tables, whatever their state.
    public var tables: [Table]
    public var nextTable: TableID

    /// Extracts the inherited metadata from the lost cluster's metadata `records`. Throws the same errors as
    /// `DurableState.init`.
    public init(_ records: [MetadataRecord]) throws(DatabaseError) {
        let state = try DurableState(MetadataSnapshot(revision: .none, records: records))
        cluster = hex(state.cluster)
        settings = state.settings.filter { RuntimeSetting.named($0.name) != nil }
        users = state.security.state.users
        revocations = state.security.state.revocations
        signingAuthority = state.security.state.signing
        quotas = state.quotas
        tables = state.tables
        nextTable = TableID(state.ids.table)
    }
}
