// Permission checks for copying records to another name.

import KVBase

/// The records that a copy reads or creates.
public enum RecordScope: Equatable, Sendable {
    case table(String)
    /// All strings and inline hashes. Permissions apply to each key, not to the table that holds them.
    case keyspace
}

extension SecurityState {
    /// Returns a user who could read the copy but not its source, which forbids `caller` to make the copy. Nil for
    /// admins and for callers who may read the source, since they could pass the records on anyway.
    public func unauthorizedReader(
        ofCopy copy: RecordScope, from source: RecordScope, by caller: User
    ) -> User? {
        guard copy != source, caller.role != .admin, !caller.readsAll(source) else { return nil }
        // Disabled users count, because they can be enabled again.
        return users.first { $0.readsAny(copy) && !$0.readsAll(source) }
    }
}

extension User {
    fileprivate func readsAll(_ scope: RecordScope) -> Bool {
        switch scope {
        case .table(let name): permissions(on: Bytes(name.utf8)).contains(.read)
        case .keyspace: CompiledPermissions(rules).everywhere.contains(.read)
        }
    }

    fileprivate func readsAny(_ scope: RecordScope) -> Bool {
        scope == .keyspace ? rules.contains { $0.permissions.contains(.read) } : readsAll(scope)
    }
}
