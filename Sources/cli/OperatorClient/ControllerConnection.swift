// Asking a controller: hello, then requests in JSON, one at a time.

import KVBase
import WireProtocol

/// A blocking connection to one controller. It is not thread-safe.
public final class ControllerConnection {
    /// The hello frame that the controller sent.
    public let peer: Hello
    private let socket: BlockingSocket
    private var received: Bytes = []
    private var nextRequest: UInt32 = 1

    /// Connects to `address` (`host:port`) and performs the handshake. It uses TLS if there is an `identity`.
    public init(
        address: String, identity: ClientIdentity? = nil, deadline: Deadline
    ) throws(ClientError) {
        let socket = try BlockingSocket(
            address: address, security: identity?.context, deadline: deadline)
        var received: Bytes = []
        peer = try ClientHandshake.exchange(socket, &received, deadline: deadline)
        guard peer.role == .controller else {
            throw ClientError(
                .answered(.invalidRequest), "\(address) is a \(peer.role), not a controller")
        }
        self.socket = socket
        self.received = received
    }

    /// Sends one admin request and waits for its result.
    ///
    /// Throws `.answered` with the controller's code and message when it refused.
    public func call(
        _ verb: String, _ arguments: JSONValue = [:], deadline: Deadline
    ) throws(ClientError) -> JSONValue {
        let request = nextRequest
        nextRequest += 1
        let document: JSONValue = ["verb": .string(verb), "arguments": arguments]
        let body = Bytes(document.encoded(pretty: false).utf8)
        guard body.count < Limits.frameBytesMax - 16 else {
            throw ClientError(
                .answered(.tooLarge),
                "the request is too large: \(body.count) bytes, but controllers accept at most \(Limits.frameBytesMax - 17)"
            )
        }
        var writer = ByteWriter()
        Frame.append(.adminRequest, to: &writer) {
            $0.write(request)
            $0.writeRaw(body)
        }
        try socket.send(writer.take(), deadline: deadline)
        var response: Bytes = []
        while true {
            let (kind, body) = try ClientHandshake.readFrame(socket, &received, deadline)
            guard kind == .adminResponse || kind == .adminPiece, body.count >= 4 else {
                throw ClientError(
                    .malformed,
                    "protocol error: \(socket.address) responded with an unexpected \(kind) "
                        + "message")
            }
            let answered = body.withUnsafeBytes { $0.loadUnaligned(as: UInt32.self).littleEndian }
            // Skip the response to an earlier request that was given up.
            guard answered == request else { continue }
            response += body[4...]
            if kind == .adminResponse { return try Self.result(response, of: socket.address) }
        }
    }

    private static func result(_ bytes: Bytes, of address: String) throws(ClientError) -> JSONValue
    {
        guard let document = JSONValue(parsing: bytes), let ok = document["ok"].bool else {
            throw ClientError(
                .malformed, "protocol error: unexpected JSON in the response from \(address)")
        }
        if ok { return document["result"] }
        let name = document["code"].string ?? ""
        let code = ErrorCode.allCases.first { "\($0)" == name } ?? .unavailable
        throw ClientError(
            .answered(code), document["message"].string ?? name,
            redirect: document["acting"].string ?? "")
    }
}
