// Permission checks for copying records to another name.

import KVBase

/// The records that a copy reads or creates.
public enum RecordScope: Equatable, Sendable {
    case table(String)
    /// The keys of a database. Permissions apply to each key, not to the table that holds them.
    case database(UInt8)
}

extension SecurityState {
    /// Returns a user who could read the copy but not its source; if there is one, `caller` may not make the copy.
    /// Returns nil if there is no such user, or if `caller` is an admin or may read the source, since such a caller
    /// could pass the records on anyway.
    public func unauthorizedReader(
        ofCopy copy: RecordScope, from source: RecordScope, by caller: User
    ) -> User? {
        guard copy != source, caller.role != .admin, !caller.readsAll(source) else { return nil }
        // Disabled users count, because they can be enabled again.
        return users.first { $0.gainsAccess(to: source, through: copy) }
    }
}

extension User {
    fileprivate func readsAll(_ scope: RecordScope) -> Bool {
        switch scope {
        case .table(let name): permissions(on: Bytes(name.utf8)).contains(.read)
        case .database(let number):
            CompiledPermissions(rules, in: .database(number)).everywhere.contains(.read)
        }
    }

    /// Whether the user may read something in the copy that it may not read in the source.
    fileprivate func gainsAccess(to source: RecordScope, through copy: RecordScope) -> Bool {
        guard !readsAll(source) else { return false }
        guard case .database(let target) = copy else { return readsAll(copy) }
        var patterns = readablePatterns(in: target)
        // Keys keep their names, so a pattern that is readable in both databases reveals nothing.
        if case .database(let origin) = source { patterns.subtract(readablePatterns(in: origin)) }
        return !patterns.isEmpty
    }

    private func readablePatterns(in database: UInt8) -> Set<GlobPattern> {
        let applying = rules.applying(to: .database(database))
        return Set(applying.filter { $0.permissions.contains(.read) }.map(\.pattern))
    }
}
