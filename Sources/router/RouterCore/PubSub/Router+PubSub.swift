// The router's interface to publish/subscribe.

import KVBase
import PubSubCore

extension Router {
    /// Publishes in the order of the calls, without checking permissions. `then` gets the number of receivers in the
    /// cluster. It runs exactly once, and never during this call.
    func publish(
        _ message: Bytes, to channel: Bytes, isSharded: Bool,
        then: @escaping (Result<Int, DatabaseError>) -> Void
    ) {
        let publication = Publication(channel: channel, message: message, isSharded: isSharded)
        hub.submit(.publish(publication), of: nil) { [unowned self] result in
            if case .failure(let error) = result { return then(.failure(error)) }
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
