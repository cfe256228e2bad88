import Cryptography
import KVBase
import RESP

/// A blocking Redis protocol connection to one router. It is not thread-safe.
public final class RouterConnection {
    private let socket: BlockingSocket
    private var parser = ReplyParser()
    private let password: Bytes?

    /// Connects to `address` (`host:port`). With an `identity` it uses TLS, and the certificate authenticates the user.
    /// `password` is sent only if the router demands authentication.
    public init(
        address: String, identity: ClientIdentity? = nil, password: Bytes?, deadline: Deadline
    ) throws(ClientError) {
        self.password = password
        socket = try BlockingSocket(
            address: address, security: identity?.context, checksHost: true, deadline: deadline)
    }

    /// Connects to an external Redis server rather than a router. The caller must send `AUTH` itself if it is needed.
    public init(redis address: String, tls: TLSContext?, deadline: Deadline) throws(ClientError) {
        password = nil
        // The longest value that Redis accepts by default.
        parser = ReplyParser(bulkBytesMax: 512 << 20)
        socket = try BlockingSocket(
            address: address, security: tls, checksHost: true, deadline: deadline)
    }

    /// Sends a command and waits for its reply. If the router demands authentication and a password is set,
    /// authenticates and retries once. An error reply is thrown as `.answered`, with the code for its first word and
    /// the whole line as the message.
    public func call(_ arguments: [Bytes], deadline: Deadline) throws(ClientError) -> RESPReply {
        do throws(ClientError) {
            return try exchange(arguments, deadline: deadline)
        } catch {
            guard error.kind == .answered(.unauthenticated), let password else { throw error }
            _ = try exchange([Bytes("AUTH".utf8), password], deadline: deadline)
            return try exchange(arguments, deadline: deadline)
        }
    }

    private func exchange(
        _ arguments: [Bytes], deadline: Deadline
    ) throws(ClientError) -> RESPReply {
        var command: Bytes = []
        CommandEncoder.append(arguments, to: &command)
        try send(command, deadline: deadline)
        return try receive(deadline: deadline)
    }

    /// Sends a pipeline of encoded commands, whose replies `receive` returns in order. A `call` must have succeeded
    /// before, so that the connection is authenticated.
    public func send(_ commands: Bytes, deadline: Deadline) throws(ClientError) {
        try socket.send(commands, deadline: deadline)
    }

    /// Waits for the next reply, and throws as `call` does. After an error reply, the later replies can still be read.
    public func receive(deadline: Deadline) throws(ClientError) -> RESPReply {
        while true {
            if let reply = try nextReply() {
                guard case .error(let line) = reply else { return reply }
                throw ClientError(.answered(Self.code(of: line)), line)
            }
            var received: Bytes = []
            guard try socket.receive(into: &received, deadline: deadline) else {
                throw ClientError(.unreachable, "\(socket.address) closed the connection")
            }
            received.withUnsafeBytes { parser.append($0) }
        }
    }

    private func nextReply() throws(ClientError) -> RESPReply? {
        do throws(DatabaseError) {
            return try parser.next()
        } catch {
            throw ClientError(
                .malformed, "\(socket.address) does not speak the Redis protocol: \(error.message)")
        }
    }

    /// Maps the first word of a Redis error reply, such as `TRYAGAIN`, to an error code. Other words map to `.refused`.
    private static func code(of line: String) -> ErrorCode {
        switch line.prefix(while: { $0 != " " }) {
        case "TOOLARGE": .tooLarge
        case "CONDITION": .conditionFailed
        case "UNKNOWN": .unknownOutcome
        case "TRYAGAIN": .overloaded
        case "UNAVAILABLE": .unavailable
        case "NOAUTH", "WRONGPASS": .unauthenticated
        default: .refused
        }
    }
}
