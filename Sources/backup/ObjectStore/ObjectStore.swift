// The interface to a directory or bucket that stores named objects.

import KVBase

/// The bytes of an object that a partial read requests.
public enum ObjectPart: Hashable, Sendable {
    case bytes(Range<Int>)
    /// This many bytes at the end of the object.
    case last(Int)

    /// Returns the byte range within an object of `count` bytes, clipped to its end.
    public func range(in count: Int) -> Range<Int> {
        switch self {
        case .bytes(let range): range.clamped(to: 0..<count)
        case .last(let bytes): max(0, count - bytes)..<count
        }
    }
}

/// The result of listing an object store: the sorted object names, and which of the objects are in offline storage.
public struct ObjectInventory: Hashable, Sendable {
    public var names: [String]
    /// The objects in an archive storage class, which are unreadable until an operator restores
    /// them.
    public var archived: Set<String>

    public init(names: [String], archived: Set<String> = []) {
        self.names = names
        self.archived = archived
    }
}

/// A flat set of immutable objects. Calls block, and may come from several threads at once.
public protocol ObjectStore: AnyObject, Sendable {
    /// The store's path or URL for messages, without secrets.
    var description: String { get }
    /// The time that the store reported in its last response, in seconds since 1970. Nil if it has not reported one, as
    /// a directory never does.
    var clock: UInt64? { get }
    /// Runs requests to this store concurrently.
    var pool: RequestPool { get }
    /// Stores an object durably, replacing any object with that name. `progress` gets the number of bytes sent so far,
    /// if known.
    func put(_ name: String, _ bytes: Bytes, progress: (Int) -> Void) throws(DatabaseError)
    /// Stores an object like `put`, but never reads it back to confirm the upload, because the caller does that.
    func putUnconfirmed(_ name: String, _ bytes: Bytes, progress: (Int) -> Void)
        throws(DatabaseError)
    /// Reads an object. `progress` gets the number of bytes received.
    func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes
    func get(_ name: String, _ part: ObjectPart) throws(DatabaseError) -> Bytes
    /// Returns the names of all objects, sorted.
    func list() throws(DatabaseError) -> [String]
    /// Returns the sorted names of the objects that begin with `prefix` and sort after `name`.
    func list(prefix: String, after name: String) throws(DatabaseError) -> [String]
    /// Lists the objects whose names begin with `prefix`, and finds out which are unreadable in an offline storage
    /// class. That may take one more request for each object in such a class.
    func inventory(prefix: String) throws(DatabaseError) -> ObjectInventory
    /// Deletes an object. A missing one is no error.
    func delete(_ name: String) throws(DatabaseError)
    /// Removes the partial data that interrupted `put` calls left behind, but never the data of a `put` in progress.
    func sweep() throws(DatabaseError)
    /// Interrupts the running calls as far as possible, and refuses later ones. It is called from
    /// another thread.
    func abort()
}

extension ObjectStore {
    public var clock: UInt64? { nil }
    public var pool: RequestPool { .serial }
    public func put(_ name: String, _ bytes: Bytes) throws(DatabaseError) {
        try put(name, bytes) { _ in }
    }
    public func putUnconfirmed(_ name: String, _ bytes: Bytes, progress: (Int) -> Void)
        throws(DatabaseError)
    {
        try put(name, bytes, progress: progress)
    }
    /// Stores an object and reads it back, and throws if the bytes differ. `sent` and `received` get
    /// the progress of the two transfers, in bytes.
    public func putVerified(
        _ name: String, _ bytes: Bytes, sent: (Int) -> Void = { _ in },
        received: (Int) -> Void = { _ in }
    ) throws(DatabaseError) {
        sent(0)
        try putUnconfirmed(name, bytes, progress: sent)
        received(0)
        guard try get(name, progress: received) == bytes else {
            throw DatabaseError(
                .storageFailed,
                "backup upload verification failed: \(description) returned different"
                    + " bytes for \(name) than were written")
        }
    }
    public func get(_ name: String) throws(DatabaseError) -> Bytes { try get(name) { _ in } }
    public func get(_ name: String, _ part: ObjectPart) throws(DatabaseError) -> Bytes {
        let whole = try get(name)
        return Bytes(whole[part.range(in: whole.count)])
    }
    /// Returns the sorted names of the objects that begin with `prefix`. This is an overload because a default argument
    /// for `after` would bypass the store's own implementation, and list everything.
    public func list(prefix: String) throws(DatabaseError) -> [String] {
        try list(prefix: prefix, after: "")
    }
    public func list(prefix: String, after name: String) throws(DatabaseError) -> [String] {
        try list().filter { $0.hasPrefix(prefix) && $0 > name }
    }
    public func inventory(prefix: String) throws(DatabaseError) -> ObjectInventory {
        ObjectInventory(names: try list(prefix: prefix, after: ""))
    }
    public func sweep() {}
    public func abort() {}
}
