// Writes messages and confirmations of subscriptions between a connection's replies.

import KVBase
import PubSubCore
import RESP

/// A push has no reply slot. It is written at once, unless that could put it inside a reply.
struct PushWriter: SessionComponent {
    struct Message {
        /// More than its RESP framing, and about the memory that it takes while held.
        private static let overheadBytes = 64

        let publication: Publication
        /// The pattern that it matched; nil for a subscription to its channel.
        let pattern: Bytes?

        var weight: Int { publication.byteCount + (pattern?.count ?? 0) + Self.overheadBytes }
    }

    struct State {
        /// Not encoded, because the command that they wait for may change the protocol version.
        fileprivate var held: [Message] = []
        fileprivate var heldWeight = 0
    }

    let session: ClientSession

    /// Messages and replies that the network has not accepted yet.
    var unreadBytes: Int {
        session.transport.pendingWriteBytes + replies.readyBytes + session.pushState.heldWeight
    }

    /// Barriers such as EXEC and scans write their reply in parts. `ClientSession.resume` follows each of them.
    private var mayBeInsideReply: Bool {
        !replies.ring.isEmpty
            && (session.mode != .open && session.mode != .congested || scans.hasUnsentReply)
    }

    func send(_ message: Message) {
        guard mayBeInsideReply else {
            release()
            return write(message)
        }
        session.pushState.held.append(message)
        session.pushState.heldWeight += message.weight
    }

    /// Call when a wait of the session has ended.
    func resume() { if !session.pushState.held.isEmpty, !mayBeInsideReply { release() } }

    /// Writes the held messages. Call only between replies.
    func release() {
        guard !session.pushState.held.isEmpty else { return }
        for message in Swift.exchange(&session.pushState, with: State()).held { write(message) }
    }

    /// Frees the output of a session that is being disconnected.
    func discard() {
        session.pushState = State()
        _ = replies.takeReady()
    }

    /// `count`: the subscriptions that remain. Call only between replies.
    func confirm(_ verb: String, _ name: Bytes?, count: Int) {
        write { writer in
            writer.push(count: 3)
            writer.bulk(verb)
            if let name { writer.bulk(name) } else { writer.null() }
            writer.integer(Int64(count))
        }
    }

    private func write(_ message: Message) {
        write { writer in
            if let pattern = message.pattern {
                writer.push(count: 4)
                writer.bulk("pmessage")
                writer.bulk(pattern)
            } else {
                writer.push(count: 3)
                writer.bulk(message.publication.isSharded ? "smessage" : "message")
            }
            writer.bulk(message.publication.channel)
            writer.bulk(message.publication.message)
        }
    }

    private func write(_ body: (inout RESPWriter) -> Void) {
        guard replies.delivery != .on else { return session.writePart(body) }
        // CLIENT REPLY suppresses everything in the reply buffer, but does not apply to pushes.
        var writer = RESPWriter(version: session.version)
        body(&writer)
        router.statistics.sentBytes += UInt64(writer.count)
        _ = session.transport.write(writer.take())
    }
}
