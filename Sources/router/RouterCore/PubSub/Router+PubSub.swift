// The router's interface to publish/subscribe.

import KVBase
import PubSubCore

/// Tracks the messages that one connection has published and that have no result yet. They are all queued under the
/// user who published the first of them, even if the connection's user changes, because `HubQueue` keeps the order only
/// within a user.
struct PendingPublications {
    private var user = ""
    private var count = 0

    /// Counts a new pending message, and returns the user under whom it must be queued: `current`, unless earlier
    /// messages are still pending under another user.
    mutating func begin(as current: String) -> String {
        if count == 0 { user = current }
        count += 1
        return user
    }

    mutating func end() { count -= 1 }
}

extension Router {
    /// Publishes a message through the hub, without checking permissions. A connection's messages are published in the
    /// order of the calls. `then` gets the number of receivers in the cluster, or the error. It runs exactly once, and
    /// never during this call. If `then` is nil, as for a message from a script, failures go unreported.
    func publish(
        _ message: Bytes, to channel: Bytes, isSharded: Bool, from connection: Connection,
        then: ((Result<Int, DatabaseError>) -> Void)? = nil
    ) {
        let publication = Publication(channel: channel, message: message, isSharded: isSharded)
        let user = connection.publications.begin(as: connection.userName)
        hub.submit(.publish(publication), of: nil, user: user, isCommitted: then == nil) {
            [unowned self] result in
            connection.publications.end()
            if case .failure(let error) = result { return then?(.failure(error)) ?? () }
            statistics.publishedMessages += 1
            then?(.success(Int(result.counts.first ?? 0)))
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
