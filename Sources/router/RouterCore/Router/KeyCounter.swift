// The number of keys in each database, for INFO.
//
// Leaders count as they do for DBSIZE, but on behalf of the router, so all clients share one count and none depends on it.

import KVBase
import RedisCommands
import ShardCore

final class KeyCounter {
    /// The longest time that INFO waits for a key count, measured from the start of the count.
    static let waitMax = Nanoseconds.milliseconds(250)
    /// After a count, a database is not counted again for this multiple of the count's duration.
    private static let pauseFactor: UInt64 = 20
    /// The most idle time that may be deducted from later pauses between key counts, so that quick counts need no pause
    /// between them.
    private static let idleCreditMax = Nanoseconds.seconds(2)
    private static let pauseAfterFailure = Nanoseconds.seconds(1)

    private struct Count {
        var walk: ListWalk
        /// The number of this count. Its requests carry it as `Destination.slot`, which matches responses to the count.
        let serial: UInt32
        let began: Instant
        var lastPageAt: Instant
        var isAwaited: Bool
    }

    private struct Database {
        let id: DatabaseID
        /// The client number under which this database's count requests go to `RequestRouter`. Each database has its
        /// own, since a request that waits for a retry delays the later requests of its client.
        var client: UInt32?
        var result: (table: TableID, keyCount: UInt64, expiring: ExpiringKeys)?
        var running: Count?
        /// Whether the last count took at least `waitMax`, in which case INFO does not wait for the next count.
        var isSlow = false
        /// The end of the pause after the last count. The next count may start up to `idleCreditMax` earlier.
        var pausedUntil = Instant.origin
    }

    private unowned let router: Router
    private var databases = DatabaseID.all.map { Database(id: $0) }
    private var lastSerial: UInt32 = 0
    /// The callers that wait for counts, in order of arrival, each with the serial of the last count that it waits for.
    private var waiters: [(serial: UInt32, completion: () -> Void)] = []

    init(router: Router) { self.router = router }

    /// Returns the database's number of keys, and those with a TTL, according to the last complete count; nil if there
    /// is no such count, or the database's table has changed since.
    func keyCount(of database: DatabaseID) -> (all: UInt64, expiring: ExpiringKeys)? {
        guard let result = databases[Int(database.number)].result,
            result.table == table(of: database)
        else { return nil }
        return (result.keyCount, result.expiring)
    }

    /// Starts counting the keys of each database that has a table, is not being counted, and whose pause since its last
    /// count is over.
    func refresh() {
        for index in databases.indices
        where databases[index].running == nil && table(of: databases[index].id) != nil
            && databases[index].pausedUntil <= router.now + Self.idleCreditMax
        {
            start(index)
        }
    }

    /// Abandons the running counts, for which a shutdown would otherwise wait.
    func stop() {
        for index in databases.indices {
            if databases[index].running != nil { end(index, isComplete: false) }
            if let client = databases[index].client.take() { router.core.closeClient(client) }
        }
    }

    /// Whether a key count is running that INFO should wait for, because it is expected to end within `waitMax`.
    var isWorthAwaiting: Bool { firstAwaited != nil }

    /// Calls `completion` in a later event, when the running counts have ended or outlasted `waitMax`.
    /// Precondition: `isWorthAwaiting`.
    func notify(_ completion: @escaping () -> Void) { waiters.append((lastSerial, completion)) }

    private var firstAwaited: UInt32? {
        databases.compactMap { $0.running?.isAwaited == true ? $0.running?.serial : nil }.min()
    }

    private func table(of database: DatabaseID) -> TableID? {
        router.core.map.table(of: database)?.table.id
    }

    // MARK: Counting

    private func start(_ index: Int) {
        lastSerial &+= 1
        let serial = lastSerial
        if databases[index].client == nil { databases[index].client = router.core.openClient() }
        var walk = ListWalk(router.countQuery(of: databases[index].id.encodedTableName))
        let requests = walk.start(router.core.map)
        databases[index].running = Count(
            walk: walk, serial: serial, began: router.now, lastPageAt: router.now,
            isAwaited: !databases[index].isSlow)
        router.host.schedule(after: Self.waitMax) { [weak self] in
            guard let self, databases[index].running?.serial == serial else { return }
            router.tick()
            databases[index].running!.isAwaited = false
            releaseWaiters()
        }
        send(requests, index)
    }

    private func send(_ requests: [ListWalk.Request], _ index: Int) {
        let count = databases[index].running!
        guard count.walk.asked > 0 else { return end(index, isComplete: true) }
        // A shutdown waits for the requests in flight.
        guard router.shutdown == .none else { return end(index, isComplete: false) }
        for request in requests {
            var writer = ByteWriter()
            request.page.encode(into: &writer)
            let destination = Destination(
                client:
                    databases[index].client!, slot: count.serial,
                part: count.walk.part(source: request.source))
            let error = writer.bytes.withUnsafeBytes {
                router.core.submit(
                    .list,
                    route: ClusterMap.Route(table: request.table, location: request.location),
                    key: .noBytes, value: $0, for: destination, now: router.now)
            }
            guard error == nil else { return end(index, isComplete: false) }
        }
    }

    /// Adds a page to its running count, and requests the next ones. Ignores responses that belong to no running count.
    func receive(_ destination: Destination, _ response: OperationResponse) {
        if let error = response.databaseError { return receive(destination, error) }
        guard let (index, source) = sender(of: destination) else { return }
        var reader = ByteReader(response.payload)
        guard let page = try? ListPage(from: &reader) else { return end(index, isComplete: false) }
        databases[index].running!.lastPageAt = router.now
        send(databases[index].running!.walk.receive(source: source, page, router.core.map), index)
    }

    func receive(_ destination: Destination, _ error: DatabaseError) {
        guard let (index, _) = sender(of: destination) else { return }
        guard error.code == .staleEpoch,
            let requests = databases[index].running!.walk.restart(router.core.map)
        else { return end(index, isComplete: false) }
        send(requests, index)
    }

    private func sender(of destination: Destination) -> (index: Int, source: UInt32)? {
        guard let index = databases.firstIndex(where: { $0.client == destination.client }),
            let count = databases[index].running, count.serial == destination.slot,
            let source = count.walk.source(ofPart: destination.part)
        else { return nil }
        return (index, source)
    }

    private func end(_ index: Int, isComplete: Bool) {
        let count = databases[index].running.take()!
        if isComplete {
            databases[index].result = table(of: databases[index].id).map {
                ($0, count.walk.count, count.walk.expiring)
            }
        }
        databases[index].isSlow = router.now - count.began >= Self.waitMax
        // Waiting in vain for a leader has cost the nodes nothing.
        let pause = (count.lastPageAt - count.began) * Self.pauseFactor
        let earliest =
            isComplete ? count.began : router.now + Self.idleCreditMax + Self.pauseAfterFailure
        databases[index].pausedUntil = max(databases[index].pausedUntil, earliest) + pause
        releaseWaiters()
    }

    private func releaseWaiters() {
        let first = firstAwaited
        let released = waiters.prefix { first == nil || $0.serial < first! }
        waiters.removeFirst(released.count)
        for waiter in released { waiter.completion() }
    }
}
