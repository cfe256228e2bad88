// The router's interface to publish/subscribe.

import KVBase
import PubSubCore

/// The messages of one connection that have no result yet. They all wait as the user that published the first, because
/// the hub's queue keeps the order only within a user.
struct PendingPublications {
    private var user = ""
    private var count = 0

    /// Adds a message, and returns the user in whose share it waits.
    mutating func begin(as current: String) -> String {
        if count == 0 { user = current }
        count += 1
        return user
    }

    mutating func end() { count -= 1 }
}

extension Router {
    /// Publishes in the order of the calls, without checking permissions. `then` gets the number of receivers in the
    /// cluster. It runs exactly once, and never during this call. Without it, nobody learns of a failure, as when a
    /// script has published the message.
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
