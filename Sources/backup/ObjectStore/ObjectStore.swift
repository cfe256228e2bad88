// The interface to a directory or bucket that stores named objects.

import KVBase

/// A piece of an object.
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

/// Object names in order, and which of these objects are offline.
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
    /// The store's clock at its last response, in seconds since 1970. Nil if it has none.
    var clock: UInt64? { get }
    /// Runs requests to this store concurrently.
    var pool: RequestPool { get }
    /// Stores an object durably, replacing any of that name. `progress` gets the bytes sent, if
    /// known.
    func put(_ name: String, _ bytes: Bytes, progress: (Int) -> Void) throws(DatabaseError)
    /// Stores an object like `put`, but never reads it back to confirm the upload, because the caller does that.
    func putUnconfirmed(_ name: String, _ bytes: Bytes, progress: (Int) -> Void)
        throws(DatabaseError)
    /// Reads an object. `progress` gets the number of bytes received.
    func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes
    func get(_ name: String, _ part: ObjectPart) throws(DatabaseError) -> Bytes
    /// Every name, in order.
    func list() throws(DatabaseError) -> [String]
    /// Every name that begins with `prefix` and comes after `name`, in order.
    func list(prefix: String, after name: String) throws(DatabaseError) -> [String]
    /// Lists the names with `prefix`, and finds those in an offline storage class, which may take a request for each.
    func inventory(prefix: String) throws(DatabaseError) -> ObjectInventory
    /// Deletes an object. A missing one is no error.
    func delete(_ name: String) throws(DatabaseError)
    /// Removes what interrupted puts left behind, but never the data of a running one.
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
    /// Lists every name that begins with `prefix`. A default argument instead of this overload
    /// would bypass the store's own method, and list everything.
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
