import ControllerCore
import KVBase
import RPC
import WireProtocol

/// The source of an admin request: a connection from a tool such as kvctl, or an HTTP request.
protocol AdminCaller: AnyObject {
    /// Identifies the caller when its response is ready.
    var id: ConnectionID { get }
    var principal: Principal { get }
    /// The name that the caller gives itself, which is not verified.
    var name: String { get }
    var address: SocketAddress { get }
    /// The number of the caller's requests that the controller has accepted and not answered yet.
    var requestsWaiting: Int { get set }

    /// Sends the JSON response to a request. `token` is the caller's own ID for the request.
    func reply(_ token: UInt32, _ json: Bytes)
}

extension AdminCaller {
    func adminSuccess(_ token: UInt32, _ result: some Encodable) {
        reply(token, AdminJSON.encode(AdminSuccess(result: result)))
    }

    /// Responds with an error. `activeController` is the address of the controller to ask instead, if any.
    func adminFailure(_ token: UInt32, _ error: DatabaseError, activeController: String = "") {
        reply(token, AdminJSON.encode(AdminFailure(error, activeController: activeController)))
    }
}

extension AdminFailure {
    init(_ error: DatabaseError, activeController: String = "") {
        // Messages quote the request, whose line breaks must not pass for further messages.
        let message = EscapedText.printable(error.message, keepsLayout: false)
        self.init(code: "\(error.code)", message: message, acting: activeController)
    }
}

extension ControllerSession: AdminCaller {
    var principal: Principal { .peer(connection.speaker) }
    var name: String { connection.peer?.name ?? "" }
    var address: SocketAddress { connection.remoteAddress }

    /// Sends a response, or `.tooLarge` if it exceeds the limit. Only a tool accepts one in several frames.
    func reply(_ token: UInt32, _ json: Bytes) {
        let most =
            connection.peer?.role == .operatorTool
            ? Limits.responseBytesMax : Limits.frameBytesMax - 16
        guard json.count <= most else {
            return adminFailure(
                token,
                DatabaseError(
                    .tooLarge,
                    "the response is too large (\(json.count) bytes, limit \(most)); request "
                        + "a single table"
                ))
        }
        var rest = json[...]
        while json.count > Limits.frameBytesMax - 16, rest.count > Limits.pieceBytesMax {
            send(.adminPiece, token, rest.prefix(Limits.pieceBytesMax))
            rest = rest.dropFirst(Limits.pieceBytesMax)
        }
        send(.adminResponse, token, rest)
    }

    private func send(_ kind: FrameKind, _ token: UInt32, _ json: ArraySlice<UInt8>) {
        connection.send(kind) { writer in
            writer.write(token)
            json.withUnsafeBytes { writer.writeRaw($0) }
        }
    }
}
