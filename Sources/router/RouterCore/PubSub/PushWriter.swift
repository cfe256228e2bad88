import KVBase
import PubSubCore
import RESP

/// Writes pushes (pub/sub messages and subscription confirmations) to a connection, between its replies.
///
/// A push has no reply slot. It is written at once, unless that could put it inside a partly written reply.
final class PushWriter {
    struct Message {
        /// A bound on the RESP framing of a message, and the approximate memory overhead of holding one.
        private static let overheadBytes = 64

        let publication: Publication
        /// The subscribed pattern that the message's channel matched; nil if the client subscribed to the channel
        /// itself.
        let pattern: Bytes?

        var weight: Int { publication.byteCount + (pattern?.count ?? 0) + Self.overheadBytes }
    }

    private let router: Router
    private let connection: Connection
    private let pipeline: Pipeline

    /// The messages that are held back until a partly written reply is complete. They are not encoded yet, because the
    /// running command may change the protocol version.
    @exclusivity(unchecked) private var held: [Message] = []
    @exclusivity(unchecked) private(set) var heldWeight = 0

    init(_ connection: Connection, _ pipeline: Pipeline) {
        router = pipeline.router
        (self.connection, self.pipeline) = (connection, pipeline)
    }

    /// The bytes of messages and replies that the network has not accepted yet.
    var unreadBytes: Int {
        connection.transport.pendingWriteBytes + pipeline.replies.readyBytes + heldWeight
    }

    /// Whether a reply may be only partly written, as happens with EXEC and scans, so that messages must be held back.
    /// `ClientSession.resume` runs after each such command.
    private var mayBeInsideReply: Bool {
        !pipeline.replies.ring.isEmpty
            && (pipeline.mode != .open && pipeline.mode != .congested || pipeline.hasPartialReply)
    }

    func send(_ message: Message) {
        guard mayBeInsideReply else {
            release()
            return write(message)
        }
        held.append(message)
        heldWeight += message.weight
    }

    /// Writes the messages that were held back, unless a reply is still partly written. Call this whenever the session
    /// resumes after a wait.
    func resume() { if !held.isEmpty, !mayBeInsideReply { release() } }

    /// Writes the messages that were held back during a reply. Call this only between replies.
    func release() {
        guard !held.isEmpty else { return }
        heldWeight = 0
        for message in exchange(&held, with: []) { write(message) }
    }

    /// Frees the output of a session that is being disconnected.
    func discard() {
        (held, heldWeight) = ([], 0)
        _ = pipeline.replies.takeReady()
    }

    /// Writes the confirmation of one subscription change. `verb` is the command, such as `subscribe`, `name` is the
    /// channel or pattern, if any, and `count` is the number of subscriptions that the client has afterwards. Call this
    /// only between replies.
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
        guard pipeline.replies.delivery != .on else { return pipeline.writePart(body) }
        // CLIENT REPLY suppresses everything in the reply buffer, but does not apply to pushes.
        var writer = RESPWriter(version: pipeline.version)
        body(&writer)
        router.statistics.sentBytes += UInt64(writer.count)
        _ = connection.transport.write(writer.take())
    }
}
