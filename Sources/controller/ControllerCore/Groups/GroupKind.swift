// The properties that decide which tables a group can hold.

import ShardCore

struct GroupKind: Hashable, Sendable {
    var engine: EngineKind
    var replicas: Int
    var isRaftGroup = true
}

extension GroupKind {
    init(_ table: Table) {
        self.init(
            engine: table.engine, replicas: Int(table.replicas), isRaftGroup: table.quorum == nil)
    }
}

extension GroupRecord {
    var kind: GroupKind {
        GroupKind(engine: group.engine, replicas: Int(wanted), isRaftGroup: group.isRaftGroup)
    }
}
