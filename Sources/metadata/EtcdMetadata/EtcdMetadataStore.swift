// The store is owned by one thread, which never waits: a worker thread sends the requests, one at a time and in the
// order of submission, and the watch has its own thread. See docs/internals/metadata-etcd.md.

import KVBase
import MetadataCore
import MetadataStore
import Threads

/// The metadata store in etcd. Each mutation is an etcd transaction that compares and rewrites the
/// head (`EtcdHead`). That serializes the mutations of all stores on a prefix, and every store's
/// copy applies the same sequence.
///
/// After `.unavailable` a request was certainly not executed; after `.unknownOutcome` it may have
/// been. Neither is permanent: the store recovers when etcd does.
public final class EtcdMetadataStore: MetadataStore {
    /// Which mutations this store may make.
    public enum Fence: Hashable, Sendable {
        /// All mutations are allowed, without checking which controller is elected.
        case open
        /// No mutation is allowed.
        case closed
        /// Mutations succeed only while this controller is elected: etcd's election key has this create revision.
        case held(UInt64)
    }

    struct Watch {
        var id: WatchID
        var prefix: Bytes
        var handler: Completion<MetadataEvent>
    }

    /// The pause before a retry after etcd failed to respond, or refused a request.
    static let retryPause = Nanoseconds.milliseconds(250)
    /// How long the local copy may lack a mutation that is known to exist in etcd before the watch switches to another
    /// endpoint.
    static let lagMax = Nanoseconds.seconds(1)

    let layout: EtcdLayout
    let gateway: EtcdGateway
    private let worker: WorkerThread
    private let watcher: EtcdWatcher
    private let responses: EtcdInbox<Result<EtcdResponse, EtcdFailure>>
    private let news: EtcdInbox<(UInt64, EtcdWatchUpdate)>
    private let clock: () -> Instant

    /// Called when `isLoaded`, `outage`, `controllers`, `election` or `fence` has changed.
    public var onChange: () -> Void = {}
    public var fence: Fence
    /// Set once the store has failed permanently, because the metadata in etcd is unreadable or was rolled back.
    public private(set) var failure: DatabaseError?
    /// Whether the store has failed because etcd's history was rolled back, deleted or replaced.
    public private(set) var isHistoryLost = false
    /// Why etcd is unusable, because it does not respond or is out of space, or nil while it works.
    public private(set) var outage: String?
    /// Whether etcd responds but is out of space.
    private(set) var isFull = false
    public private(set) var isLoaded = false
    var mirror: EtcdMirror
    private var cluster: UInt64 = 0

    var waiting: [EtcdWork.Request] = []
    var work: EtcdWork?
    /// The etcd request in flight, if any. There is at most one.
    var calling: EtcdCall?
    /// The sequence number of the newest known mutation when `calling` was sent.
    private(set) var sequenceAtCall: UInt64 = 0
    /// The sequence number of the mutation that the local copy must reach before the next request is processed.
    var awaited: UInt64 = 0
    /// The highest mutation sequence number that the store's owner has reported with `expect`, after reading it from
    /// etcd itself.
    private var polled: UInt64 = 0
    private var lagsSince: Instant?
    private var needsLoad = false
    /// Whether etcd's head key must be read again to detect a rollback, because the store's owner saw an older mutation
    /// there than the local copy has.
    var needsHeadCheck = false
    /// The store's own background requests are not sent before this time.
    private var retryAt = Instant.origin
    private var following: UInt64 = 0
    /// The leases that are being revoked.
    var ending: Set<LeaseID> = []
    private var isChanged = false
    private var isClosed = false

    /// The callbacks that deliver responses and watch events, in the order in which `flush` will run them.
    private var ready: [() -> Void] = []
    private var watches: [Watch] = []
    private var watchesIssued: UInt64 = 0
    private var isDelivering = false
    public internal(set) var statistics = EtcdStatistics()

    /// `wake` is called, on any thread, when `flush` has results to process. `clock` must be monotonic.
    public init(
        settings: EtcdSettings, fence: Fence, clock: @escaping () -> Instant,
        wake: @escaping @Sendable () -> Void
    ) throws(DatabaseError) {
        layout = EtcdLayout(prefix: settings.prefix)
        mirror = EtcdMirror(layout: layout, writer: UInt64.random(in: 1...UInt64.max))
        gateway = try EtcdGateway(settings)
        worker = try WorkerThread(name: "etcd-requests")
        responses = EtcdInbox(wake: wake)
        news = EtcdInbox(wake: wake)
        // The watcher has its own gateway, so that an etcd member that is slow for one kind of request stays in use for
        // the other.
        watcher = try EtcdWatcher(
            gateway: try EtcdGateway(settings), layout: layout, inbox: news)
        self.fence = fence
        self.clock = clock
    }

    /// Ends the threads. Pending requests get no response.
    public func close() {
        guard !isClosed else { return }
        isClosed = true
        gateway.close()
        watcher.close()
        worker.close()
    }

    // MARK: The copy

    /// The local copy of the metadata, which may lag behind etcd.
    public var state: RevisionedState { mirror.state }
    /// The controllers that have a session in etcd, sorted by name.
    public var controllers: [EtcdControllerEntry] { mirror.controllers }
    public var election: (place: EtcdControllerEntry, createRevision: UInt64)? {
        mirror.election.map { ($0.entry, $0.createRevision) }
    }

    /// Tells the store that the mutation with this sequence number exists in etcd. If the watch does not deliver it
    /// within `lagMax`, the watch reconnects to another endpoint.
    public func expect(sequence: UInt64) { polled = max(polled, sequence) }

    /// The sequence number of the newest mutation in the local copy.
    public var sequence: UInt64 { mirror.head.sequence }

    /// Schedules a read of etcd's head key, to detect whether etcd was rolled back. Call it after seeing an older
    /// mutation in etcd than the local copy has.
    public func requestHeadCheck() { needsHeadCheck = true }

    /// Fails the store permanently because etcd's history was rolled back, deleted or replaced by another cluster's.
    public func abandon(_ reason: String) {
        isHistoryLost = true
        fence = .closed
        fail(DatabaseError(.storageFailed, reason))
    }

    // MARK: The protocol

    public func commit(
        _ transaction: MetadataTransaction, _ completion: @escaping Completion<Revision>
    ) { submit(.commit(transaction, completion)) }

    public func get(_ key: Bytes, _ completion: @escaping Completion<MetadataRecord?>) {
        submit(
            .read { [unowned self] result in
                completion(result.map { _ in mirror.state.get(key) })
            })
    }

    public func range(prefix: Bytes, _ completion: @escaping Completion<MetadataSnapshot>) {
        submit(
            .read { [unowned self] result in
                completion(
                    result.map { _ in
                        MetadataSnapshot(
                            revision: mirror.state.revision,
                            records: mirror.state.range(prefix: prefix))
                    })
            })
    }

    public func watch(
        prefix: Bytes, from: Revision, _ handler: @escaping Completion<MetadataEvent>
    ) throws(MetadataError) -> WatchID {
        if let failure { throw .failed(failure) }
        let past = try mirror.state.events(prefix: prefix, from: from)
        watchesIssued += 1
        let id = WatchID(watchesIssued)
        watches.append(Watch(id: id, prefix: prefix, handler: handler))
        for event in past { deliver(event, to: id) }
        return id
    }

    /// Whether all submitted requests have completed.
    public var isIdle: Bool { work == nil && waiting.isEmpty && calling == nil }

    public func cancel(_ watch: WatchID) { watches.removeAll { $0.id == watch } }

    /// Discards the local copy's watch history below `revision`. It does not compact etcd.
    public func compact(below revision: Revision) { mirror.compact(below: revision) }

    /// Creates a lease. `now` is ignored, because etcd expires the lease by its own clock.
    public func grantLease(
        ttl: Nanoseconds, now: Instant, _ completion: @escaping Completion<LeaseID>
    ) { submit(.grant(ttl, completion)) }

    public func keepAlive(
        _ lease: LeaseID, now: Instant, _ completion: @escaping Completion<Void>
    ) { submit(.keepAlive(lease, completion)) }

    public func revoke(_ lease: LeaseID, _ completion: @escaping Completion<Void>) {
        submit(.revoke(lease, completion))
    }

    /// Retries requests and checks the watch. Call it a few times per second.
    public func tick(now: Instant) {
        if isLoaded, mirror.head.sequence < max(awaited, polled) {
            if let since = lagsSince {
                if now - since > Self.lagMax {
                    lagsSince = now
                    watcher.reconnect()
                }
            } else {
                lagsSince = now
            }
        } else {
            lagsSince = nil
        }
        flush()
    }

    public func flush() {
        guard !isDelivering, !isClosed else { return }
        isDelivering = true
        defer { isDelivering = false }
        repeat {
            for response in responses.drain() { take(response) }
            for (generation, item) in news.drain() where generation == following { take(item) }
            advance()
            let batch = ready
            ready.removeAll()
            for call in batch { call() }
            if isChanged {
                isChanged = false
                onChange()
            }
        } while !ready.isEmpty || isChanged || (calling == nil && canAdvance)
    }

    private func submit(_ request: EtcdWork.Request) {
        if let failure { return request.fail(.failed(failure)) }
        waiting.append(request)
    }

    // MARK: One request after the other

    private var canAdvance: Bool {
        failure == nil && isLoaded && !needsLoad && mirror.head.sequence >= awaited
            && (work != nil || !waiting.isEmpty)
    }

    private func advance() {
        guard failure == nil, calling == nil else { return }
        guard isLoaded, !needsLoad else {
            guard clock() >= retryAt else { return }
            return call(.load(known: isLoaded ? mirror.head.sequence : nil))
        }
        while calling == nil, failure == nil, mirror.head.sequence >= awaited {
            if work == nil {
                let mayRetry = clock() >= retryAt
                if mayRetry { endLeases() }
                guard !waiting.isEmpty else {
                    if mayRetry { cleanUp() }
                    return
                }
                work = EtcdWork(waiting.removeFirst())
            }
            proceed()
        }
    }

    func call(_ call: EtcdCall) {
        precondition(calling == nil)
        calling = call
        sequenceAtCall = mirror.head.sequence
        statistics.requests += 1
        worker.submit { [gateway, layout, responses] in
            do throws(EtcdFailure) {
                responses.post(.success(try call.carryOut(gateway, layout)))
            } catch {
                responses.post(.failure(error))
            }
        }
    }

    private func take(_ result: Result<EtcdResponse, EtcdFailure>) {
        guard let call = calling else { return }
        calling = nil
        switch result {
        case .success(let response):
            // Only a successful write shows that a full etcd has space again.
            if outage != nil, !isFull || call.needsSpace {
                (outage, isFull) = (nil, false)
                isChanged = true
            }
            if case .image(let image) = response {
                install(image)
            } else {
                answered(call, response)
            }
        case .failure(.refused(let code, let message)):
            // Etcd compacted the revision that was being read, so the load starts over.
            if case .load = call, code == EtcdFailure.outOfRange { return }
            if case .load = call { return unreachable(message) }
            if code == EtcdFailure.full {
                isFull = true
                return unreachable(message)
            }
            retryAt = clock() + Self.retryPause
            if outage != nil { outage = message }
            refused(code, message)
        case .failure(.unavailable(let message)): unreachable(message)
        }
    }

    /// Records an outage, because etcd does not respond or is out of space, and fails all pending requests. A write
    /// that was already sent fails with `unknownOutcome`, and the others with `unavailable`.
    private func unreachable(_ message: String) {
        statistics.failures += 1
        retryAt = clock() + Self.retryPause
        if outage == nil { isChanged = true }
        outage = message
        if let work {
            self.work = nil
            let error =
                work.sent == nil
                ? DatabaseError(.unavailable, "etcd does not answer: \(message)")
                : DatabaseError(
                    .unknownOutcome,
                    "etcd did not confirm the write, which may have been applied: \(message)")
            finish(work.request, .failed(error))
        }
        let error = DatabaseError(.unavailable, "etcd does not answer: \(message)")
        for request in waiting { finish(request, .failed(error)) }
        waiting.removeAll()
        // No request is left that needs the copy to catch up.
        awaited = 0
    }

    private func install(_ image: EtcdImage) {
        let isFirst = !isLoaded
        guard isFirst || image.head.sequence >= sequenceAtCall else {
            return wentBack(image.head, isThere: image.headModRevision != 0)
        }
        guard isFirst || image.cluster == cluster else {
            return abandon(
                "etcd's cluster id has changed, or the endpoints belong to different clusters")
        }
        // The watch has already passed this image, so a newer one is read.
        guard isFirst || image.head.sequence >= mirror.head.sequence else { return }
        cluster = image.cluster
        needsLoad = false
        isLoaded = true
        isChanged = true
        statistics.images += 1
        let isReplaced = mirror.take(image)
        if isReplaced, !isFirst {
            endWatches(.compacted(oldest: mirror.state.historyStart))
            if let sent = work?.sent, image.head.sequence > sent, let lost = work {
                // It can no longer be seen which store wrote the mutation with that number.
                work = nil
                finish(
                    lost.request,
                    .failed(
                        DatabaseError(
                            .unknownOutcome,
                            "etcd was compacted before the outcome of the write could be determined"
                        )))
            }
        }
        following = watcher.start(
            behind: EtcdAnchor(
                revision: image.revision,
                head: image.headModRevision == 0 ? nil : image.head.encode(),
                headModRevision: image.headModRevision))
    }

    /// Fails the store permanently because etcd has lost history: its `head` is older than the local copy or diverges
    /// from it, or, if `isThere` is false, the head key was deleted.
    func wentBack(_ head: EtcdHead, isThere: Bool) {
        abandon(isThere ? mirror.wentBack(to: head) : mirror.deleted)
    }

    /// Fails all current and future requests with this error.
    func fail(_ error: DatabaseError) {
        guard failure == nil else { return }
        failure = error
        if let work { finish(work.request, .failed(error)) }
        work = nil
        for request in waiting { finish(request, .failed(error)) }
        waiting.removeAll()
        endWatches(.failed(error))
        isChanged = true
    }

    // MARK: The watch

    private func take(_ item: EtcdWatchUpdate) {
        guard failure == nil else { return }
        switch item {
        case .following: break
        case .interrupted: statistics.interruptions += 1
        case .needsReload: needsLoad = true
        case .replaced(let record):
            // An empty prefix had nothing to lose.
            guard mirror.head.sequence != 0 else {
                needsLoad = true
                return
            }
            let head = record.flatMap { try? EtcdHead($0.value) }
            wentBack(head ?? EtcdHead(), isThere: head != nil)
        case .events(let events):
            guard !needsLoad else { return }
            let (controllers, election) = (mirror.controllers, mirror.election)
            do throws(DatabaseError) {
                for event in try mirror.take(events) { publish(event) }
            } catch {
                guard error.code == .unavailable else { return fail(error) }
                needsLoad = true
            }
            if let loss = mirror.loss { return abandon(loss) }
            if controllers != mirror.controllers || election != mirror.election { isChanged = true }
        }
    }

    func publish(_ event: MetadataEvent) {
        for watch in watches {
            if let own = event.cut(to: watch.prefix) { deliver(own, to: watch.id) }
        }
    }

    private func deliver(_ event: MetadataEvent, to id: WatchID) {
        ready.append { [unowned self] in
            watches.first { $0.id == id }?.handler(.success(event))
        }
    }

    private func endWatches(_ error: MetadataError) {
        let ended = watches
        watches.removeAll()
        for watch in ended { ready.append { watch.handler(.failure(error)) } }
    }

    // MARK: Answers

    /// Revokes an etcd lease that is no longer used. If that fails, the lease just expires.
    func forget(_ lease: UInt64) {
        worker.submit { [gateway] in try? gateway.revoke(lease) }
    }

    func respond(_ call: @escaping () -> Void) { ready.append(call) }

    func finish(_ request: EtcdWork.Request, _ error: MetadataError) {
        if case .revoke(let lease, nil) = request { ending.remove(lease) }
        ready.append { request.fail(error) }
    }
}

/// Counters of an `EtcdMetadataStore` since it was opened.
public struct EtcdStatistics: Hashable, Sendable {
    public var requests: UInt64 = 0
    /// The requests that failed because no endpoint responded in time, etcd was out of space, or it refused a full
    /// read.
    public var failures: UInt64 = 0
    /// The full reads of the metadata: one at the start, and one whenever the watch could not continue, as after a
    /// compaction.
    public var images: UInt64 = 0
    /// The watches that were interrupted and resumed.
    public var interruptions: UInt64 = 0
    /// The write transactions whose comparisons failed, usually because another store wrote first.
    public var conflicts: UInt64 = 0
}
