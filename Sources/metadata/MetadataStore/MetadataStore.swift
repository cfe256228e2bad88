// Every response arrives by a completion on the thread that owns the store, in the order of submission, during `flush`
// or later. This suits backends that must ask a quorum or another process.

import KVBase

/// Names a watch until it is cancelled. Never reused by one store.
public struct WatchID: Hashable, Comparable, Sendable {
    public var number: UInt64
    public init(_ number: UInt64) { self.number = number }
    public static func < (left: WatchID, right: WatchID) -> Bool { left.number < right.number }
}

/// The controllers' small, strongly consistent store, with revisioned keys, transactions, watches and leases.
///
/// Guarantees: transactions are atomic and totally ordered by revision; a completion with success comes after the
/// change is durable; reads see every transaction submitted before them; a watch delivers every change once, in order,
/// and only durable ones. It is owned by one thread, and not `Sendable`.
public protocol MetadataStore: AnyObject {
    typealias Completion<Value> = (Result<Value, MetadataError>) -> Void

    /// Commits the transaction, and completes with its revision. An empty transaction completes with the current
    /// revision.
    func commit(_ transaction: MetadataTransaction, _ completion: @escaping Completion<Revision>)

    /// Reads the record of `key`, which is nil if there is none.
    func get(_ key: Bytes, _ completion: @escaping Completion<MetadataRecord?>)

    /// Reads all records whose key starts with `prefix`, at the current revision.
    func range(prefix: Bytes, _ completion: @escaping Completion<MetadataSnapshot>)

    /// Calls `handler` with every event from revision `from` on that changes a key with `prefix`, past events first.
    /// Throws `.compacted` if some of the past events are no longer available. An error passed to `handler` ends the
    /// watch.
    func watch(prefix: Bytes, from: Revision, _ handler: @escaping Completion<MetadataEvent>)
        throws(MetadataError) -> WatchID
    func cancel(_ watch: WatchID)

    /// Forgets the history below `revision`, so that watches start there at the earliest.
    func compact(below revision: Revision)

    /// Creates a lease that expires `ttl` after `now`, or after its last keep-alive.
    func grantLease(
        ttl: Nanoseconds, now: Instant, _ completion: @escaping Completion<LeaseID>)
    func keepAlive(_ lease: LeaseID, now: Instant, _ completion: @escaping Completion<Void>)
    /// Ends a lease at once and deletes its keys.
    func revoke(_ lease: LeaseID, _ completion: @escaping Completion<Void>)
    /// Expires leases whose time has passed. Call a few times per shortest ttl.
    func tick(now: Instant)

    /// Sends all requests submitted so far to the backend. A local backend makes them durable with one sync.
    func flush()
}
