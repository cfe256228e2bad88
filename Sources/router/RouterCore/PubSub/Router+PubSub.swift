// The router's interface to publish/subscribe.

import KVBase
import PubSubCore

/// Tracks the messages that one connection has published and that have no result yet. They are all queued under the
/// user who published the first of them, even if the connection's user changes, because `HubQueue` keeps the order only
/// within a user.
struct PendingPublications {
    private var user = ""
    private var count = 0

    /// Returns the user under whom the next message must be queued: `current`, unless earlier messages are still
    /// pending under another user.
    func nextUser(as current: String) -> String { count == 0 ? current : user }

    /// Counts a new pending message, and returns its `nextUser`.
    mutating func begin(as current: String) -> String {
        user = nextUser(as: current)
        count += 1
        return user
    }

    mutating func end() { count -= 1 }
}

extension Router {
    /// Publishes a message through the hub, without checking permissions. A connection's messages are published in the
    /// order of the calls. `then` gets the number of receivers in the cluster, or the error. It runs exactly once, and
    /// never during this call. `isCommitted` means that the message announces a write that has committed, so its
    /// subscribers are closed if it may be lost.
    func publish(
        _ message: Publication, from connection: Connection, isCommitted: Bool,
        then: ((Result<Int, DatabaseError>) -> Void)? = nil
    ) {
        let user = connection.publications.begin(as: connection.userName)
        publish(message, as: user, isCommitted: isCommitted) { result in
            connection.publications.end()
            then?(result)
        }
    }

    /// Publishes a message after those that are already queued under `user`.
    func publish(
        _ message: Publication, as user: String, isCommitted: Bool,
        then: @escaping (Result<Int, DatabaseError>) -> Void = { _ in }
    ) {
        hub.submit(.publish(message), of: nil, user: user, isCommitted: isCommitted) {
            [unowned self] result in
            if case .failure(let error) = result {
                if isCommitted { hub.reportLoss(of: message, user: user) }
                return then(.failure(error))
            }
            statistics.publishedMessages += 1
            then(.success(Int(result.counts.first ?? 0)))
        }
    }

    public func receiveHubEvent(from node: NodeID, _ body: UnsafeRawBufferPointer)
        throws(DatabaseError)
    {
        tick()
        var reader = ByteReader(body)
        try hub.receive(HubEvent(from: &reader), from: node)
    }
}
