import KVBase
import PubSubCore

/// The pub/sub subscriptions of this router's clients. A subscribe or unsubscribe request takes effect here when the
/// hub confirms it, so changes apply in the hub's order.
final class Subscribers {
    /// Unread bytes above which a subscriber is disconnected.
    static let unreadBytesMax = 32 << 20

    private unowned let router: Router
    /// The subscriptions by client number. Every subscriber has a session.
    private(set) var index = SubscriptionIndex()

    init(router: Router) { self.router = router }

    private var sessions: [ClientSession] {
        index.subscribers.compactMap { router.clients[UInt32($0)] }
    }

    // MARK: Subscriptions

    func count(of client: UInt32, _ kind: SubscriptionKind) -> Int {
        index.count(of: UInt64(client), kind)
    }

    func contains(_ client: UInt32) -> Bool { index.count(of: UInt64(client)) > 0 }

    func names(of client: UInt32, _ kind: SubscriptionKind) -> [Bytes] {
        index.names(of: UInt64(client), kind)
    }

    func insert(_ name: Bytes, _ kind: SubscriptionKind, for client: UInt32) {
        index.insert(name, kind, for: UInt64(client))
    }

    func remove(_ name: Bytes, _ kind: SubscriptionKind, for client: UInt32) {
        index.remove(name, kind, for: UInt64(client))
    }

    /// Ends all subscriptions of a client, here and at the hub, including those that the hub has not confirmed yet.
    func removeAll(of client: UInt32) {
        index.removeAll(of: UInt64(client))
        router.hub.depart(client)
    }

    func closeAll() { close(index.subscribers.map { UInt32($0) }) }

    func closeReceivers(of publications: [Publication]) {
        var receivers: Set<SubscriptionIndex.Subscriber> = []
        for publication in publications {
            for (_, subscribers) in index.receivers(of: publication) {
                receivers.formUnion(subscribers)
            }
        }
        close(receivers.sorted().map { UInt32($0) })
    }

    /// Ends the subscriptions of the given clients and disconnects them, which is the only way to show a Redis client
    /// that it may have missed messages. Skips clients that have no subscriptions.
    func close(_ clients: [UInt32]) {
        var closing: [ClientSession] = []
        for client in clients where contains(client) {
            removeAll(of: client)
            if let session = router.clients[client] { closing.append(session) }
        }
        guard !closing.isEmpty else { return }
        router.statistics.interruptedSubscribers += UInt64(closing.count)
        router.host.log(.subscriptionsEnded(clients: closing.count))
        for session in closing {
            session.drain()
            // It may be blocked in a command, or not read its replies.
            router.host.schedule(after: router.settings.tuning.requestDeadline) { [weak session] in
                if let session, !session.pipeline.isClosed { session.pipeline.disconnect() }
            }
        }
    }

    /// Disconnects the subscribers that have unsent output and no command in progress, so that a shutdown does not wait
    /// for them to read their messages.
    func disconnectBacklogged() {
        for session in sessions
        where session.pipeline.replies.ring.isEmpty
            && session.connection.transport.pendingWriteBytes > 0
        {
            removeAll(of: session.pipeline.client)
            session.pipeline.disconnect()
        }
    }

    // MARK: Messages

    func deliver(_ publication: Publication) {
        for (pattern, subscribers) in index.receivers(of: publication) {
            let push = PushWriter.Message(publication: publication, pattern: pattern)
            for subscriber in subscribers {
                // Permissions are checked for each message, since they may have changed.
                guard let session = router.clients[UInt32(subscriber)],
                    session.pipeline.mode != .closing,
                    session.connection.mayRead(channel: publication.channel)
                else { continue }
                guard session.executors.pushes.unreadBytes + push.weight <= Self.unreadBytesMax
                else {
                    evict(session, Self.tooSlow)
                    continue
                }
                session.executors.pushes.send(push)
                router.statistics.deliveredMessages += 1
                router.memory.didGrow(by: push.weight)
                router.memory.enforce()
            }
        }
    }

    /// Disconnects a subscriber that has too much unread output, and logs `error` as the reason.
    func evict(_ session: ClientSession, _ error: DatabaseError) {
        router.statistics.slowSubscribers += 1
        router.host.log(.outputLimitExceeded(error, session.connection.address))
        removeAll(of: session.pipeline.client)
        session.executors.pushes.discard()
        session.pipeline.disconnect()
    }

    private static let tooSlow = DatabaseError(
        .overloaded,
        "too many pub/sub messages are unread: the limit is \(unreadBytesMax >> 20) MiB per subscriber"
    )
}
