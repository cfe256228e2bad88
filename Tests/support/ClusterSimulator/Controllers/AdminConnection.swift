// Admin calls over the simulated network, in kvctl's wire format and with its response decoder.

import AdminAPI
import EventLoop
import KVBase
import OperatorClient
import RPC
import SimulatedHosts
import WireProtocol

/// Finds the active controller. Like kvctl, it never repeats a request that may have taken effect.
public final class AdminConnection {
    public typealias Completion<Value> = (Result<Value, DatabaseError>) -> Void

    private static let timeout = Nanoseconds.seconds(15)
    private static let retryInterval = Nanoseconds.milliseconds(30)

    private let process: SimulatedProcess
    private let controllers: [SocketAddress]
    private let transport: RPCTransport
    /// The index of the controller that responded last.
    private var preferred = 0

    /// `process` must be running, and must not crash.
    public init(process: SimulatedProcess, controllers: [SocketAddress]) {
        self.process = process
        self.controllers = controllers
        transport = process.perform { RPCTransport(loop: process.loop) }
    }

    /// Always completes: with `.unavailable` or `.notLeader` if no controller took the request in
    /// time, and with `.unknownOutcome` if the response was lost.
    public func send<Request: APIRequest>(
        _ request: Request, completion: @escaping Completion<Request.Response>
    ) {
        call(Request.endpoint.verb, .object(request.arguments), completion)
    }

    /// Sends `request` as a dry run.
    public func plan<Request: PlannableRequest>(
        _ request: Request, completion: @escaping Completion<Request.Plan>
    ) {
        var arguments = request.arguments
        arguments["dryRun"] = true
        call(Request.endpoint.verb, .object(arguments), completion)
    }

    private func call<Response: Decodable>(
        _ verb: String, _ arguments: JSONValue, _ completion: @escaping Completion<Response>
    ) {
        let document: JSONValue = ["verb": .string(verb), "arguments": arguments]
        let body = Bytes(document.encoded(pretty: false).utf8)
        process.perform {
            attempt(body, at: preferred, deadline: transport.loop.now + Self.timeout) { result in
                completion(
                    result.flatMap { json in
                        Result { () throws(ClientError) -> Response in try json.decoded() }
                            .mapError { DatabaseError(.malformed, $0.message) }
                    })
            }
        }
    }

    private func attempt(
        _ body: Bytes, at index: Int, deadline: Instant,
        _ completion: @escaping Completion<JSONValue>
    ) {
        AdminExchange(body) { [weak self] outcome in
            guard let self else { return }
            switch outcome {
            case .finished(let result):
                preferred = index
                completion(result)
            case .notTaken(let error):
                guard transport.loop.now < deadline else { return completion(.failure(error)) }
                transport.loop.schedule(after: Self.retryInterval) { [self] in
                    self.attempt(
                        body, at: (index + 1) % self.controllers.count, deadline: deadline,
                        completion)
                }
            }
        }.start(controllers[index], transport, responseTimeout: Self.timeout)
    }
}

/// One request on a connection of its own. Its timer keeps it alive.
private final class AdminExchange: RPCConnectionDelegate {
    enum Outcome {
        /// The request had no effect, and may go to another controller.
        case notTaken(DatabaseError)
        case finished(Result<JSONValue, DatabaseError>)
    }

    private static let helloTimeout = Nanoseconds.milliseconds(500)

    private let request: Bytes
    private var completion: ((Outcome) -> Void)?
    private var client: RPCClient?
    private var isSent = false
    private var response: Bytes = []

    init(_ request: Bytes, completion: @escaping (Outcome) -> Void) {
        self.request = request
        self.completion = completion
    }

    func start(_ address: SocketAddress, _ transport: RPCTransport, responseTimeout: Nanoseconds) {
        client = RPCClient(
            transport: transport, address: address,
            hello: { Hello(role: .operatorTool, cluster: 0, name: "kvsim") }, delegate: self)
        transport.loop.schedule(after: Self.helloTimeout) { [self] in
            if !isSent { abort("no hello from \(address)") }
        }
        transport.loop.schedule(after: responseTimeout) { [self] in
            abort("no response from \(address)")
        }
    }

    func connectionDidOpen(_ connection: RPCConnection) {
        isSent = true
        connection.send(.adminRequest) { writer in
            writer.write(UInt32(1))
            writer.writeRaw(request)
        }
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        guard kind == .adminPiece || kind == .adminResponse else {
            throw DatabaseError(.malformed, "unexpected \(kind) frame")
        }
        response += body.dropFirst(MemoryLayout<UInt32>.size)
        guard kind == .adminResponse else { return }
        let document = JSONValue(parsing: response) ?? .null
        if document["ok"].bool == true { return finish(.finished(.success(document["result"]))) }
        let code = ErrorCode.allCases.first { "\($0)" == document["code"].string } ?? .malformed
        let error = DatabaseError(code, document["message"].string ?? "invalid response")
        finish(code == .notLeader ? .notTaken(error) : .finished(.failure(error)))
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        abort(reason?.message ?? "the connection was closed")
    }

    private func abort(_ reason: String) {
        finish(
            isSent
                ? .finished(.failure(DatabaseError(.unknownOutcome, reason)))
                : .notTaken(DatabaseError(.unavailable, reason)))
    }

    private func finish(_ outcome: Outcome) {
        guard let completion = completion.take() else { return }
        client?.close()
        completion(outcome)
    }
}
