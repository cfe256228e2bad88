import KVBase
import MetadataCore
import ReplicationCore

/// Performs a replicated store's I/O. Called on the thread that owns the store.
public protocol MetadataRaftOutlet: AnyObject {
    /// Starts writing the replica's Raft state to disk. Completion must be reported to the store's `handle` as
    /// `.replication(.persisted(...))`.
    func persist(_ persist: Persist)
    func send(_ message: Message, to replica: ReplicaID)
    /// Sends a snapshot to a follower. Completion must be reported with `.snapshotSent`.
    func sendImage(to replica: ReplicaID)
    /// Sends a new controller its replica ID.
    func welcome(_ member: ControllerMember)
    /// Called when the replica's role, term, known leader or ability to serve requests has changed.
    func roleChanged()
    func storeFailed(_ error: DatabaseError)
}

/// The embedded metadata store, which serves requests on the leader. On other replicas requests
/// fail as unavailable, while watches continue to report locally applied changes.
///
/// A request in flight when leadership is lost fails with `.unknownOutcome`. Unlike a disk failure,
/// this is temporary: the store serves again when the replica regains leadership.
public final class RaftMetadataStore: MetadataStore {
    public private(set) var replica: MetadataReplica
    public private(set) var failure: DatabaseError?
    private let clock: () -> Instant
    private unowned let outlet: any MetadataRaftOutlet
    private var tokensIssued: UInt64 = 0
    /// The requests submitted since the last flush.
    private var submitted: [(token: UInt64, command: MetadataCommand)] = []
    /// The completions of pending requests, by token.
    private var completions: [UInt64: (Result<MetadataResponse, MetadataError>) -> Void] = [:]
    /// The responses and events that wait to be delivered, in order.
    private var ready: [() -> Void] = []
    private let watches = WatchList()
    private var isDelivering = false

    /// Creates a store around `replica`. `outlet` performs all its disk and network I/O, and `clock` must be monotonic.
    public init(
        replica: MetadataReplica, outlet: any MetadataRaftOutlet, clock: @escaping () -> Instant
    ) {
        self.replica = replica
        self.outlet = outlet
        self.clock = clock
    }

    /// The metadata as of the last log entry that this replica has applied.
    public var state: RevisionedState { replica.image.state }

    // MARK: Events

    /// Passes an event to the replica and responds to completed requests.
    public func handle(_ event: MetadataReplicaEvent) {
        guard failure == nil else { return }
        step(event)
        deliver()
    }

    /// Fails the store permanently, after a disk failure or an unreadable log entry.
    public func fail(_ error: DatabaseError) {
        guard failure == nil else { return }
        failure = error
        submitted.removeAll()
        for token in completions.keys.sorted() {
            guard let completion = completions.removeValue(forKey: token) else { continue }
            ready.append { completion(.failure(.failed(error))) }
        }
        endWatches(.failed(error))
        deliver()
        outlet.storeFailed(error)
    }

    private func step(_ event: MetadataReplicaEvent) {
        var effects = MetadataEffects()
        replica.step(event, now: clock(), into: &effects)
        for persist in effects.persists { outlet.persist(persist) }
        for (to, message) in effects.messages { outlet.send(message, to: to) }
        for follower in effects.snapshotsNeeded { outlet.sendImage(to: follower) }
        if effects.isStateReplaced {
            endWatches(.compacted(oldest: replica.image.state.historyStart))
        }
        for event in effects.events {
            for (id, own) in watches.parts(of: event) { deliver(own, to: id) }
        }
        for (token, result) in effects.responses {
            guard let completion = completions.removeValue(forKey: token) else { continue }
            ready.append { completion(result) }
        }
        for member in effects.welcomes { outlet.welcome(member) }
        if effects.roleChanged { outlet.roleChanged() }
        if let error = effects.failure { fail(error) }
    }

    private func deliver() {
        guard !isDelivering else { return }
        isDelivering = true
        defer { isDelivering = false }
        while !ready.isEmpty {
            let batch = ready
            ready.removeAll()
            for call in batch { call() }
        }
    }

    private func deliver(_ event: MetadataEvent, to id: WatchID) {
        ready.append { [watches] in watches.send(event, to: id) }
    }

    private func endWatches(_ error: MetadataError) {
        for handler in watches.end() { ready.append { handler(.failure(error)) } }
    }

    // MARK: The protocol

    public func flush() {
        submit()
        deliver()
        // Submit the requests that the completions have made.
        while !submitted.isEmpty, !isDelivering {
            submit()
            deliver()
        }
    }

    private func submit() {
        guard !submitted.isEmpty, failure == nil else { return }
        let batch = submitted
        submitted.removeAll()
        step(.submit(batch))
    }

    /// Queues a command for the next `flush` or read. `completion` gets its response; see
    /// `MetadataReplicaEvent.submit`.
    public func submit(
        _ command: MetadataCommand, _ completion: @escaping Completion<MetadataResponse>
    ) {
        guard let token = register(completion) else { return }
        submitted.append((token, command))
    }

    private func register(
        _ completion: @escaping (Result<MetadataResponse, MetadataError>) -> Void
    ) -> UInt64? {
        if let failure {
            completion(.failure(.failed(failure)))
            return nil
        }
        tokensIssued += 1
        completions[tokensIssued] = completion
        return tokensIssued
    }

    public func commit(
        _ transaction: MetadataTransaction, _ completion: @escaping Completion<Revision>
    ) {
        submit(.transaction(transaction)) { result in
            completion(
                result.map { response in
                    guard case .revision(let revision) = response else {
                        preconditionFailure(
                            "internal error: a metadata transaction returned no revision")
                    }
                    return revision
                })
        }
    }

    public func get(_ key: Bytes, _ completion: @escaping Completion<MetadataRecord?>) {
        read { [unowned self] result in
            completion(result.map { _ in replica.image.state.get(key) })
        }
    }

    public func range(prefix: Bytes, _ completion: @escaping Completion<MetadataSnapshot>) {
        read { [unowned self] result in
            completion(
                result.map { _ in
                    MetadataSnapshot(
                        revision: replica.image.state.revision,
                        records: replica.image.state.range(prefix: prefix))
                })
        }
    }

    /// Submits the queued commands, and calls `completion` once the replica's state includes them and every write
    /// acknowledged earlier. The completion reads the state itself.
    private func read(_ completion: @escaping Completion<MetadataResponse>) {
        guard let token = register(completion) else { return }
        submit()
        step(.read(token: token))
    }

    public func watch(
        prefix: Bytes, from: Revision, _ handler: @escaping Completion<MetadataEvent>
    ) throws(MetadataError) -> WatchID {
        if let failure { throw .failed(failure) }
        let past = try replica.image.state.events(prefix: prefix, from: from)
        let id = watches.add(prefix: prefix, handler)
        for event in past { deliver(event, to: id) }
        return id
    }

    public func cancel(_ watch: WatchID) { watches.cancel(watch) }

    public func compact(below revision: Revision) { replica.compactHistory(below: revision) }

    public func grantLease(
        ttl: Nanoseconds, now: Instant, _ completion: @escaping Completion<LeaseID>
    ) {
        submit(.grantLease(ttl: ttl)) { result in
            completion(
                result.map { response in
                    guard case .lease(let lease) = response else {
                        preconditionFailure("internal error: a lease grant returned no lease")
                    }
                    return lease
                })
        }
    }

    public func keepAlive(
        _ lease: LeaseID, now: Instant, _ completion: @escaping Completion<Void>
    ) {
        guard let token = register({ completion($0.map { _ in }) }) else { return }
        submit()
        step(.keepAlive(token: token, lease))
    }

    public func revoke(_ lease: LeaseID, _ completion: @escaping Completion<Void>) {
        submit(.endLease(lease)) { completion($0.map { _ in }) }
    }

    /// Advances the replica's timers, which also expires leases.
    public func tick(now: Instant) { handle(.replication(.tick)) }
}
