// The source of a restore or verification, which must stay unchanged.

import KVBase
import ObjectStore

/// Passes reads on to another store, and refuses writes.
public final class ReadOnlyStore: ObjectStore {
    private let store: any ObjectStore

    public init(_ store: any ObjectStore) { self.store = store }

    public var description: String { store.description }
    public var clock: UInt64? { store.clock }
    public var pool: RequestPool { store.pool }

    public func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes {
        try store.get(name, progress: progress)
    }

    public func get(_ name: String, _ part: ObjectPart) throws(DatabaseError) -> Bytes {
        try store.get(name, part)
    }

    public func list() throws(DatabaseError) -> [String] { try store.list() }

    public func list(prefix: String, after name: String) throws(DatabaseError) -> [String] {
        try store.list(prefix: prefix, after: name)
    }

    public func inventory(prefix: String) throws(DatabaseError) -> ObjectInventory {
        try store.inventory(prefix: prefix)
    }

    public func abort() { store.abort() }

    public func put(_ name: String, _ bytes: Bytes, progress: (Int) -> Void) throws(DatabaseError) {
        throw refusal(name)
    }

    public func delete(_ name: String) throws(DatabaseError) { throw refusal(name) }

    private func refusal(_ name: String) -> DatabaseError {
        DatabaseError(.refused, "cannot change \(name): \(description) was opened read-only")
    }
}
