// The properties that decide which tables a group can hold.

import KVBase
import ShardCore

public struct GroupKind: Hashable, Sendable {
    public var engine: EngineKind
    public var replicas: Int
    var isRaftGroup = true

    /// The kind as text, such as `LSM groups of 3 replicas`.
    var description: String { "\(engine) groups of \(plural(replicas, "replica"))" }
}

extension GroupKind {
    init(_ table: Table) {
        self.init(
            engine: table.engine, replicas: Int(table.replicas), isRaftGroup: table.quorum == nil)
    }
}

extension Table {
    /// Returns the table with the engine and replica count of `kind`.
    func with(_ kind: GroupKind) -> Table {
        var table = self
        (table.engine, table.replicas) = (kind.engine, UInt8(kind.replicas))
        return table
    }
}

extension GroupRecord {
    var kind: GroupKind {
        GroupKind(engine: group.engine, replicas: Int(wanted), isRaftGroup: group.isRaftGroup)
    }
}
