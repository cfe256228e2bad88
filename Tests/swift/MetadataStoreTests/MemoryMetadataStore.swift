// An in-memory store: the reference for the conformance tests.

import KVBase
import MetadataCore
import MetadataStore

/// A mutation is applied when it is submitted; its answer and its events leave with the next `flush`.
final class MemoryMetadataStore: MetadataStore {
    private var state = RevisionedState()
    /// Answers and events, in order.
    private var waiting: [() -> Void] = []
    private let watches = WatchList()
    private var isDelivering = false
    /// The time last passed in; leases count from there.
    private var now: Instant

    init(now: Instant) { self.now = now }

    func commit(
        _ transaction: MetadataTransaction, _ completion: @escaping Completion<Revision>
    ) {
        if let objection = state.objection(to: transaction) {
            return respond(completion, .failure(objection))
        }
        if !transaction.changes.isEmpty { mutate(.changes(transaction.changes)) }
        respond(completion, .success(state.revision))
    }

    func get(_ key: Bytes, _ completion: @escaping Completion<MetadataRecord?>) {
        respond(completion, .success(state.get(key)))
    }

    func range(prefix: Bytes, _ completion: @escaping Completion<MetadataSnapshot>) {
        let snapshot = MetadataSnapshot(
            revision: state.revision, records: state.range(prefix: prefix))
        respond(completion, .success(snapshot))
    }

    func watch(
        prefix: Bytes, from: Revision, _ handler: @escaping Completion<MetadataEvent>
    ) throws(MetadataError) -> WatchID {
        let past = try state.events(prefix: prefix, from: from)
        let id = watches.add(prefix: prefix, handler)
        for event in past { deliver(event, to: id) }
        return id
    }

    func cancel(_ watch: WatchID) { watches.cancel(watch) }

    func compact(below revision: Revision) { state.compact(below: revision) }

    func grantLease(
        ttl: Nanoseconds, now: Instant, _ completion: @escaping Completion<LeaseID>
    ) {
        self.now = max(self.now, now)
        let id = LeaseID(state.leaseHighest.rawValue + 1)
        mutate(.leaseGranted(id, ttl: ttl))
        respond(completion, .success(id))
    }

    func keepAlive(
        _ lease: LeaseID, now: Instant, _ completion: @escaping Completion<Void>
    ) {
        self.now = max(self.now, now)
        let isKnown = state.keepAlive(lease, now: self.now)
        respond(completion, isKnown ? .success(()) : .failure(.leaseNotFound(lease)))
    }

    func revoke(_ lease: LeaseID, _ completion: @escaping Completion<Void>) {
        guard state.hasLease(lease) else {
            return respond(completion, .failure(.leaseNotFound(lease)))
        }
        mutate(.leaseEnded(lease))
        respond(completion, .success(()))
    }

    func tick(now: Instant) {
        self.now = max(self.now, now)
        for lease in state.expiredLeases(now: self.now) { mutate(.leaseEnded(lease)) }
    }

    func flush() {
        // A completion that flushes again is served by the loop that called it.
        guard !isDelivering else { return }
        isDelivering = true
        defer { isDelivering = false }
        while !waiting.isEmpty {
            let batch = waiting
            waiting.removeAll()
            for call in batch { call() }
        }
    }

    // MARK: Helpers

    private func mutate(_ mutation: MetadataMutation) {
        guard let event = state.apply(mutation, now: now) else { return }
        for (id, own) in watches.parts(of: event) { deliver(own, to: id) }
    }

    private func respond<Value>(
        _ completion: @escaping Completion<Value>, _ result: Result<Value, MetadataError>
    ) {
        waiting.append { completion(result) }
    }

    private func deliver(_ event: MetadataEvent, to id: WatchID) {
        waiting.append { [watches] in watches.send(event, to: id) }
    }
}
