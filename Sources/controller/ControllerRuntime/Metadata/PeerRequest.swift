import AdminAPI
import EventLoop
import FoundationEssentials
import KVBase
import RPC
import WireProtocol

/// One admin request from a controller to another one. It runs on the event loop thread, and retains itself until it
/// has called `completion`, exactly once.
final class PeerRequest: RPCConnectionDelegate {
    private struct Outcome<Value: Decodable>: Decodable {
        var ok: Bool
        var result: Value?
        var code: String?
        var message: String?
    }

    private struct Request<Arguments: Encodable>: Encodable {
        var verb: String
        var arguments: Arguments
    }

    private let body: Bytes
    private var client: RPCClient?
    private var timer: LoopTimer?
    private var completion: ((Result<Bytes, DatabaseError>) -> Void)?
    private var retained: PeerRequest?

    /// Sends `call` to the controller at `address`. It fails with `.unavailable` only if the connection fails or
    /// closes; an `.unavailable` response is reported as `.refused`.
    static func send<Call: APIRequest>(
        _ call: Call, to address: String,
        transport: RPCTransport, hello: Hello, timeout: Nanoseconds,
        _ completion: @escaping (Result<Call.Response, DatabaseError>) -> Void
    ) {
        let socket: SocketAddress
        do throws(DatabaseError) { socket = try SocketAddress.parse(address) } catch {
            return completion(.failure(error))
        }
        let request = PeerRequest(
            AdminJSON.encode(Request(verb: Call.endpoint.verb, arguments: call))
        ) { result in
            switch result {
            case .failure(let error): completion(.failure(error))
            case .success(let bytes):
                guard let response: Outcome<Call.Response> = try? AdminJSON.decode(bytes) else {
                    return completion(
                        .failure(
                            DatabaseError(
                                .malformed,
                                "protocol error: cannot decode the response of another controller"))
                    )
                }
                if response.ok, let value = response.result { return completion(.success(value)) }
                let code = ErrorCode.allCases.first { "\($0)" == response.code } ?? .refused
                completion(
                    .failure(
                        DatabaseError(
                            code == .unavailable ? .refused : code, response.message ?? "no answer")
                    ))
            }
        }
        request.begin(socket, transport, hello, timeout)
    }

    private init(_ body: Bytes, _ completion: @escaping (Result<Bytes, DatabaseError>) -> Void) {
        self.body = body
        self.completion = completion
    }

    private func begin(
        _ socket: SocketAddress, _ transport: RPCTransport, _ hello: Hello, _ timeout: Nanoseconds
    ) {
        retained = self
        client = RPCClient(transport: transport, address: socket, hello: { hello }, delegate: self)
        timer = transport.loop.schedule(after: timeout) { [weak self] in
            self?.end(
                .failure(
                    DatabaseError(.deadlineExceeded, "the request to another controller timed out"))
            )
        }
    }

    private func end(_ result: Result<Bytes, DatabaseError>) {
        guard let completion else { return }
        self.completion = nil
        timer?.cancel()
        client?.close()
        completion(result)
        retained = nil
    }

    func connectionDidOpen(_ connection: RPCConnection) {
        connection.send(.adminRequest) { writer in
            writer.write(UInt32(1))
            writer.writeRaw(body)
        }
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        guard kind == .adminResponse else { return }
        var reader = ByteReader(body)
        _ = try reader.readUInt32()
        end(.success(Bytes(try reader.readRaw(reader.remaining))))
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        end(
            .failure(
                DatabaseError(.unavailable, reason?.message ?? "the connection was closed")))
    }
}
