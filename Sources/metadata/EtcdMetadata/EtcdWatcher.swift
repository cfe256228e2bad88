import Glibc
import HTTPClient
import KVBase
import Synchronization
import Threads

/// An update from an etcd watcher.
enum EtcdWatchUpdate: Sendable {
    case following
    /// All events of one or more whole revisions, in order.
    case events([EtcdEvent])
    /// The missed revisions are compacted, or too large to receive. The watch ends, and the store must reload all keys.
    case needsReload
    case interrupted(String)
    /// Etcd's history is no longer the one that was watched, as after a restore of etcd. The value is the head key that
    /// etcd has now, if any. The watch ends.
    case replaced(EtcdRecord?)
}

/// How far the watch has followed etcd's history, with the head key at that point to detect a replaced history.
struct EtcdAnchor: Sendable {
    /// Everything up to this etcd revision was seen.
    var revision: UInt64
    /// The value of the head key at `revision`, or nil if the key did not exist. `headModRevision` is the revision that
    /// wrote this value.
    var head: Bytes?
    var headModRevision: UInt64 = 0

    mutating func advance(over events: [EtcdEvent], head key: Bytes) {
        guard let last = events.last else { return }
        revision = last.record.modRevision
        guard let written = events.last(where: { $0.record.key == key }) else { return }
        head = written.isDeletion ? nil : written.record.value
        headModRevision = written.isDeletion ? 0 : written.record.modRevision
    }

    func matches(_ record: EtcdRecord?) -> Bool {
        record?.value == head && record?.modRevision ?? 0 == headModRevision
    }
}

/// Watches a key prefix on a dedicated thread, surviving disconnects and member failures.
final class EtcdWatcher: Sendable {
    private static let pauseMicroseconds: useconds_t = 100_000
    /// The most updates that may be queued for the store's thread before the watcher blocks.
    private static let backlogMax = 4_096

    private struct State {
        var isClosed = false
        var abort = HTTPAbort()
        /// The number of the current watch. It increases with each call of `start`, so that updates from earlier
        /// watches can be ignored.
        var generation: UInt64 = 0
    }

    private let gateway: EtcdGateway
    private let layout: EtcdLayout
    private let inbox: EtcdInbox<(UInt64, EtcdWatchUpdate)>
    private let state = Mutex(State())
    private let worker: WorkerThread

    /// Creates an idle watcher. It posts updates to `inbox`, tagged with the number that their `start` call returned.
    init(
        gateway: EtcdGateway, layout: EtcdLayout, inbox: EtcdInbox<(UInt64, EtcdWatchUpdate)>
    ) throws(DatabaseError) {
        self.gateway = gateway
        self.layout = layout
        self.inbox = inbox
        worker = try WorkerThread(name: "etcd-watch")
    }

    /// Starts to watch the events after `anchor`, replacing any earlier watch. Returns the number with which this
    /// watch's updates are tagged.
    func start(behind anchor: EtcdAnchor) -> UInt64 {
        let generation = state.withLock { state in
            state.generation += 1
            state.abort.abort()
            return state.generation
        }
        worker.submit { [unowned self] in follow(generation, behind: anchor) }
        return generation
    }

    /// Moves the watch to the next etcd endpoint, where it resumes from its current position.
    func reconnect() {
        gateway.moveOn()
        state.withLock { $0.abort.abort() }
    }

    func close() {
        state.withLock { state in
            state.isClosed = true
            state.abort.abort()
        }
        worker.close()
    }

    // MARK: The thread

    private func follow(_ generation: UInt64, behind start: EtcdAnchor) {
        let place = Mutex(start)
        while true {
            let abort = HTTPAbort()
            let isOver = state.withLock { state in
                state.abort = abort
                return state.isClosed || state.generation != generation
            }
            if isOver { return }
            var last: EtcdWatchUpdate?
            let failure = gateway.stream(
                EtcdPath.watch,
                EtcdRequest.watch(
                    prefix: layout.prefix, from: place.withLock { $0.revision + 1 }),
                abort: abort
            ) { [unowned self] (message: EtcdWatchMessage) in
                while inbox.count > Self.backlogMax, !abort.isAborted { usleep(1_000) }
                switch message {
                case .created:
                    // The history is checked only now, so that the server behind this connection was already running at
                    // the check.
                    switch examine(place.withLock { $0 }) {
                    case .following?: inbox.post((generation, .following))
                    case nil: return false
                    case let news?:
                        last = news
                        return false
                    }
                case .events(_, let events):
                    inbox.post((generation, .events(events)))
                    place.withLock { $0.advance(over: events, head: layout.head) }
                case .compacted:
                    last = .needsReload
                    return false
                case .ended: return false
                }
                return true
            }
            if case .refused(EtcdFailure.outOfRange, _) = failure { last = .needsReload }
            if let last {
                inbox.post((generation, last))
                return
            }
            inbox.post((generation, .interrupted(failure.message)))
            usleep(Self.pauseMicroseconds)
        }
    }

    /// Checks that etcd still has the history that was watched up to `anchor`; a restored or replaced server has a
    /// different head key at that revision. Returns `following` if it does, `replaced` if not, `needsReload` if that
    /// revision is compacted, and nil if etcd does not respond.
    private func examine(_ anchor: EtcdAnchor) -> EtcdWatchUpdate? {
        let request = EtcdRequest.get(key: layout.head, at: anchor.revision)
        do throws(EtcdFailure) {
            let response: EtcdRangeResponse = try gateway.call(EtcdPath.range, request)
            if anchor.matches(response.records.first) { return .following }
        } catch {
            guard case .refused(EtcdFailure.outOfRange, let message) = error else { return nil }
            // Unless it was compacted, the revision is newer than etcd's newest.
            if message.contains("compacted") { return .needsReload }
        }
        let look = EtcdTransaction(success: [.get(key: layout.head)])
        guard let response = try? gateway.transact(look) else { return nil }
        return .replaced(response.records.first?.first)
    }
}
