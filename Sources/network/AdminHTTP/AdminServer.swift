// The admin HTTP server for metrics, health checks and status pages. It runs on libmicrohttpd, with
// a thread of its own.

import CMicroHTTPD
import EventLoop
import Glibc
import KVBase
import Synchronization

/// An HTTP request to the admin server, as a handler receives it.
public struct AdminRequest: Sendable {
    /// The HTTP method: `GET`, `HEAD` or `POST`. A deferred handler whose path ends in `/` gets any method.
    public let method: String
    /// The URL's path, without the query and with `%` escapes resolved.
    public let path: String
    /// The peer address, if known.
    public let client: SocketAddress?
    /// Whether the peer is on this machine.
    public let isLocal: Bool
    /// Whether the request came over TLS.
    public let isSecure: Bool
    /// The request body of a POST, or of any request to a handler whose path ends in `/`. It is empty for a GET or HEAD
    /// of a page.
    public let body: Bytes
    private let fields: [(name: String, value: String)]
    private let query: [(name: String, value: String)]

    init(
        method: String = "GET", path: String, client: SocketAddress? = nil, isLocal: Bool = false,
        isSecure: Bool = false,
        fields: [(name: String, value: String)] = [], body: Bytes = [],
        query: [(name: String, value: String)] = []
    ) {
        self.method = method
        self.path = path
        self.client = client
        self.isLocal = isLocal
        self.isSecure = isSecure
        self.fields = fields
        self.body = body
        self.query = query
    }

    /// Returns the value of a header field, such as `Accept`; nil if it is absent.
    public func field(_ name: String) -> String? {
        let wanted = name.lowercased()
        return fields.first { $0.name.lowercased() == wanted }?.value
    }

    public var hasQuery: Bool { !query.isEmpty }

    /// The first value of a query parameter; empty for one without a value, nil when absent.
    public func parameter(_ name: String) -> String? { query.first { $0.name == name }?.value }
}

/// A handler's HTTP response.
public struct AdminResponse: Sendable {
    public var status: Int
    public var contentType: String
    /// The `Content-Encoding` of the body; nil for none.
    public var contentEncoding: String?
    /// Additional header fields.
    public var fields: [(name: String, value: String)] = []
    public var body: Bytes

    public init(
        status: Int = 200, contentType: String, contentEncoding: String? = nil, body: Bytes
    ) {
        self.status = status
        self.contentType = contentType
        self.contentEncoding = contentEncoding
        self.body = body
    }

    public static func text(_ text: String, status: Int = 200) -> AdminResponse {
        AdminResponse(
            status: status, contentType: "text/plain; charset=utf-8", body: Bytes(text.utf8))
    }

    public static func json(_ text: String, status: Int = 200) -> AdminResponse {
        AdminResponse(status: status, contentType: "application/json", body: Bytes(text.utf8))
    }
}

/// The TLS key and certificates of an admin server, as PEM.
public struct AdminCertificate: Equatable, Sendable {
    public var key: Bytes
    /// The certificate chain, starting with the server's own certificate.
    public var chain: Bytes

    public init(key: Bytes, chain: Bytes) {
        self.key = key
        self.chain = chain
    }
}

/// The admin HTTP server, which serves pages (GET and HEAD) and actions (POST) by exact path. Handlers run on the
/// server's thread, one at a time, and must not block: they only read counters and snapshots. A `DeferredHandler`
/// responds later; if its path ends in `/`, it gets every request below that path.
public final class AdminServer: @unchecked Sendable {
    public typealias Handler = @Sendable (AdminRequest) -> AdminResponse
    /// A handler that responds later, from any thread. It must eventually send a response.
    public typealias DeferredHandler = @Sendable (AdminRequest, AdminReply) -> Void

    /// The number of connections at which libmicrohttpd stops accepting. The margin is for evicted
    /// connections that it has yet to close.
    private static let connectionsMax = UInt32(ConnectionSlots.capacity + 32)
    private static let connectionTimeoutSeconds: UInt32 = 3
    private static let connectionMemoryBytes: Int = 32 << 10
    /// The size limit of a request body, in bytes.
    private static let bodyBytesMax = 1 << 20

    /// Whether the server speaks plain HTTP or TLS.
    public enum Form: Sendable {
        case plain
        /// The server uses TLS. Connections that arrive before `setCertificate` is first called wait until then.
        case secure
    }

    /// The listening address, with the port that the kernel chose if 0 was asked for.
    public let address: SocketAddress
    public var port: UInt16 { address.port }
    public var isSecure: Bool { form == .secure }
    private let form: Form
    private let router: Router
    private let servers: Mutex<Servers>

    private struct Servers {
        /// The listening socket; nil after `stop`. Each libmicrohttpd server gets a duplicate,
        /// since one that fails to start may or may not close it.
        var socket: Int32?
        var current: OpaquePointer?
        /// The server with the previous certificate. It accepts no connections, and stops at the next rotation, when
        /// its connections have long been closed.
        var former: (server: OpaquePointer, socket: Int32)?
        var certificate: AdminCertificate?
    }

    private final class Router: Sendable {
        let pages: [String: Handler]
        let actions: [String: Handler]
        let deferredActions: [String: DeferredHandler]
        let suspended = SuspendedRequests()
        let slots = ConnectionSlots()
        let form: Form

        init(
            form: Form, pages: [String: Handler], actions: [String: Handler],
            deferredActions: [String: DeferredHandler]
        ) {
            self.form = form
            self.pages = pages
            self.actions = actions
            self.deferredActions = deferredActions
        }
    }

    /// Starts to listen at `address`, or throws `unavailable`.
    public init(
        address: SocketAddress, form: Form = .plain, handlers: [String: Handler],
        actions: [String: Handler] = [:], deferredActions: [String: DeferredHandler] = [:]
    ) throws(DatabaseError) {
        let (descriptor, bound) = try BoundSocket.open(address)
        self.address = bound
        self.form = form
        router = Router(
            form: form, pages: handlers, actions: actions, deferredActions: deferredActions)
        servers = Mutex(Servers(socket: descriptor))
        guard listen(descriptor, SOMAXCONN) == 0 else {
            let reason = String(cString: strerror(errno))
            throw DatabaseError(.unavailable, "listen on \(address): \(reason)")
        }
        guard case .plain = form else {
            // Delay each accept until data arrives, so that `notified` finds the first bytes of a connection.
            var deferSeconds: Int32 = 1
            setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_DEFER_ACCEPT, &deferSeconds, 4)
            return
        }
        guard servers.withLock({ start(&$0, nil) }) else {
            stop()
            throw DatabaseError(.unavailable, "the admin HTTP server on \(address) failed to start")
        }
    }

    deinit { stop() }

    /// Uses this certificate for new connections. Does nothing for a plaintext server. Returns
    /// false, and keeps the previous certificate, if the new one cannot be used.
    @discardableResult
    public func setCertificate(_ certificate: AdminCertificate) -> Bool {
        guard isSecure else { return true }
        return servers.withLock { servers in
            guard servers.certificate != certificate else { return true }
            let former = servers.current
            guard start(&servers, certificate) else { return false }
            if let ending = servers.former {
                router.suspended.end(ending.server)
                close(ending.socket)
            }
            servers.former = former.map { ($0, MHD_quiesce_daemon($0)) }
            return true
        }
    }

    private func start(_ servers: inout Servers, _ certificate: AdminCertificate?) -> Bool {
        guard let socket = servers.socket else { return false }
        let copy = fcntl(socket, F_DUPFD_CLOEXEC, 0)
        guard copy >= 0 else { return false }
        let argument = Unmanaged.passUnretained(router).toOpaque()
        func start(_ key: UnsafeRawPointer?, _ chain: UnsafeRawPointer?) -> OpaquePointer? {
            rangekeeper_mhd_start(
                copy, Self.connectionsMax, Self.connectionTimeoutSeconds,
                Self.connectionMemoryBytes, Self.result, argument, Self.completed, Self.notified,
                key?.assumingMemoryBound(to: CChar.self),
                chain?.assumingMemoryBound(to: CChar.self))
        }
        let started =
            if let certificate {
                (certificate.key + [0]).withUnsafeBytes { key in
                    (certificate.chain + [0]).withUnsafeBytes {
                        start(key.baseAddress, $0.baseAddress)
                    }
                }
            } else { start(nil, nil) }
        guard let started else { return false }
        (servers.current, servers.certificate) = (started, certificate)
        return true
    }

    /// Stops the server and its thread, and closes open connections. It must not be called from a
    /// handler.
    public func stop() {
        servers.withLock { servers in
            if let current = servers.current { router.suspended.end(current) }
            if let former = servers.former {
                router.suspended.end(former.server)
                close(former.socket)
            }
            if let socket = servers.socket { close(socket) }
            servers = Servers()
        }
    }

    private static let notified: MHD_NotifyConnectionCallback = { argument, connection, _, event in
        let router = Unmanaged<Router>.fromOpaque(argument!).takeUnretainedValue()
        let socket = rangekeeper_mhd_socket(connection)
        guard event == .CONNECTION_NOTIFY_STARTED else { return router.slots.remove(socket) }
        let client = rangekeeper_mhd_client(connection).flatMap { SocketAddress($0) }
        router.slots.insert(socket, host: client?.host ?? "")
        if router.form == .secure { refusePlainHTTP(on: socket) }
    }

    /// If a new connection on a TLS port begins with a plain HTTP request, responds with status 400 and shuts it down;
    /// libmicrohttpd would close it silently. Plain HTTP is recognized by its first byte, since no TLS record begins
    /// with a letter.
    private static func refusePlainHTTP(on socket: Int32) {
        var first: UInt8 = 0
        guard recv(socket, &first, 1, Int32(MSG_PEEK | MSG_DONTWAIT)) == 1,
            (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains(first)
        else { return }
        // A socket that is closed with unread bytes resets the connection, and the answer may be lost.
        _ = recv(socket, nil, connectionMemoryBytes, Int32(MSG_TRUNC | MSG_DONTWAIT))
        let text = "this port speaks TLS: use https://\n"
        let response =
            "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: \(text.utf8.count)\r\n"
            + "Connection: close\r\n\r\n" + text
        _ = Glibc.send(socket, response, response.utf8.count, Int32(MSG_NOSIGNAL | MSG_DONTWAIT))
        shutdown(socket, Int32(SHUT_RDWR))
    }

    // MARK: Requests

    /// The part of a request body that has arrived so far.
    private final class Upload {
        /// The memory limit, in bytes, for all request bodies together. It is needed because bodies arrive before their
        /// senders are authenticated. A body of up to `smallBytesMax` is accepted even beyond the limit.
        private static let totalBytesMax = 32 << 20
        private static let smallBytesMax = 16 << 10
        private static let totalBytes = Atomic(0)

        private(set) var bytes: Bytes = []
        /// The error response to send if the body exceeded a size limit, after which the body is discarded. Otherwise
        /// nil.
        private(set) var refusal: AdminResponse?
        /// Set for a request whose response is deferred.
        var reply: AdminReply?

        deinit { release() }

        func append(_ part: UnsafeRawBufferPointer) {
            guard refusal == nil else { return }
            bytes += part
            let total = Self.totalBytes.add(part.count, ordering: .relaxed).newValue
            if bytes.count > bodyBytesMax {
                refusal = .text("the request body exceeds \(bodyBytesMax) bytes\n", status: 413)
            } else if bytes.count > Self.smallBytesMax, total > Self.totalBytesMax {
                refusal = .text("too many large requests are in progress\n", status: 503)
            }
            if refusal != nil { release() }
        }

        private func release() {
            Self.totalBytes.subtract(bytes.count, ordering: .relaxed)
            bytes = []
        }
    }

    private static let completed: MHD_RequestCompletedCallback = { _, _, state, _ in
        guard let upload = state!.pointee else { return }
        Unmanaged<Upload>.fromOpaque(upload).release()
        state!.pointee = nil
    }

    private static let result: MHD_AccessHandlerCallback = {
        argument, connection, path, method, _, data, uploadSize, state in
        let router = Unmanaged<Router>.fromOpaque(argument!).takeUnretainedValue()
        let method = String(cString: method!)
        let upload = state!.pointee.map { Unmanaged<Upload>.fromOpaque($0).takeUnretainedValue() }
        let count = uploadSize!.pointee
        if count > 0 {
            // An unexpected body is read and discarded.
            if let data { upload?.append(UnsafeRawBufferPointer(start: data, count: count)) }
            uploadSize!.pointee = 0
            return .YES
        }
        if let response = upload?.reply?.response { return send(response, on: connection) }
        let path = String(cString: path!)
        let (page, action) = (router.pages[path], router.actions[path])
        let subtree = router.deferredActions.first {
            $0.key.hasSuffix("/") && path.hasPrefix($0.key)
        }
        let deferredAction = router.deferredActions[path] ?? subtree?.value
        let hasAction = action != nil || deferredAction != nil
        guard page != nil || hasAction else {
            return send(.text("not found\n", status: 404), on: connection)
        }
        let isReading = method == "GET" || method == "HEAD"
        guard subtree != nil || (isReading ? page != nil : method == "POST" && hasAction) else {
            let allowed = (page == nil ? [] : ["GET", "HEAD"]) + (hasAction ? ["POST"] : [])
            let list = allowed.joined(separator: ", ")
            return send(
                .text("only \(list)\n", status: 405), on: connection, allow: list)
        }
        if !isReading || page == nil, upload == nil {
            // The first of two calls: the body comes between them.
            state!.pointee = Unmanaged.passRetained(Upload()).toOpaque()
            return .YES
        }
        if let refusal = upload?.refusal { return send(refusal, on: connection) }
        let request = request(method, path, upload?.bytes ?? [], on: connection!)
        if let handler = isReading ? page : action {
            return send(handler(request), on: connection)
        }
        guard let deferredAction, let reply = router.suspended.add(connection!) else {
            return send(.text("the server is shutting down\n", status: 503), on: connection)
        }
        upload?.reply = reply
        deferredAction(request, reply)
        return .YES
    }

    private static func request(
        _ method: String, _ path: String, _ body: Bytes, on connection: OpaquePointer
    ) -> AdminRequest {
        let client = rangekeeper_mhd_client(connection).flatMap { SocketAddress($0) }
        let socket = rangekeeper_mhd_socket(connection)
        return AdminRequest(
            method: method, path: path, client: client,
            isLocal: client?.isOnThisHost(connectedTo: SocketAddress(of: socket)) == true,
            isSecure: rangekeeper_mhd_is_secure(connection),
            fields: values(of: connection, .HEADER_KIND), body: body,
            query: values(of: connection, .GET_ARGUMENT_KIND))
    }

    private final class ValueList {
        var values: [(name: String, value: String)] = []
    }

    private static func values(
        of connection: OpaquePointer, _ kind: MHD_ValueKind
    ) -> [(name: String, value: String)] {
        let list = ValueList()
        MHD_get_connection_values(
            connection, kind,
            { argument, _, name, value in
                let list = Unmanaged<ValueList>.fromOpaque(argument!).takeUnretainedValue()
                list.values.append(
                    (
                        name.map { String(cString: $0) } ?? "",
                        value.map { String(cString: $0) } ?? ""
                    ))
                return .YES
            }, Unmanaged.passUnretained(list).toOpaque())
        return list.values
    }

    private static func send(
        _ reply: AdminResponse, on connection: OpaquePointer?, allow: String? = nil
    ) -> MHD_Result {
        var body = reply.body
        let response = body.withUnsafeMutableBytes { raw in
            MHD_create_response_from_buffer(
                raw.count, raw.baseAddress, .RESPMEM_MUST_COPY)
        }
        guard let response else { return .NO }
        defer { MHD_destroy_response(response) }
        MHD_add_response_header(response, "Content-Type", reply.contentType)
        MHD_add_response_header(response, "Cache-Control", "no-store")
        if let encoding = reply.contentEncoding {
            MHD_add_response_header(response, "Content-Encoding", encoding)
            MHD_add_response_header(response, "Vary", "Accept, Accept-Encoding")
        }
        for field in reply.fields { MHD_add_response_header(response, field.name, field.value) }
        if let allow { MHD_add_response_header(response, "Allow", allow) }
        return MHD_queue_response(connection, UInt32(reply.status), response)
    }
}
