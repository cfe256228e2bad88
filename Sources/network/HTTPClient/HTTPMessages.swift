// What goes to an HTTP server and what comes back.

import KVBase
import Synchronization

/// The TLS and authentication options of requests. They never appear in messages or logs.
public struct HTTPSecurity: Sendable {
    /// The PEM file of the CAs that the server's certificate is checked against; nil for the
    /// system's.
    public var authorityFile: String?
    /// PEM text of the only CAs to trust. It replaces `authorityFile` and the system's CAs.
    public var authorities: Bytes?
    /// PEM files of the client's own certificate and key.
    public var certificateFile: String?
    public var keyFile: String?
    /// The user name and password for HTTP basic authentication.
    public var user: String?
    public var password: String?
    /// Whether to use the environment's proxies, such as `https_proxy`. Local peers need none.
    public var usesProxies = true

    public init() {}
}

public struct HTTPHeader: Hashable, Sendable {
    public var name: String
    /// The header's value. An empty one suppresses a header that libcurl would send by itself.
    public var value: String

    public init(_ name: String, _ value: String) {
        self.name = name
        self.value = value
    }
}

public struct HTTPRequest: Sendable {
    public var method: String
    /// The `http://` or `https://` URL, already escaped.
    public var url: String
    public var headers: [HTTPHeader] = []
    public var body: Bytes?
    public var connectTimeout: Duration = .seconds(5)
    /// The time limit for the whole request, from connecting to the last byte of the response. Nil, as for streams,
    /// means no limit.
    public var timeout: Duration? = .seconds(60)
    /// The transfer fails if it sends and receives less than 4 KiB within this time, whatever its total size. Nil
    /// disables the check.
    public var stallTimeout: Duration?
    /// The size limit of the response body. For streams, it applies only to statuses outside 2xx.
    public var responseBytesMax = 64 << 20

    public init(_ method: String, _ url: String, headers: [HTTPHeader] = [], body: Bytes? = nil) {
        self.method = method
        self.url = url
        self.headers = headers
        self.body = body
    }
}

public struct HTTPResponse: Sendable {
    public var status: Int
    public var body: Bytes
    /// The server's time from its Date header, in seconds since 1970.
    public var date: UInt64?
    /// Whether the response has an ETag header.
    public var hasEntityTag = false

    public var isSuccess: Bool { (200..<300).contains(status) }
}

/// Why a request got no response.
public struct HTTPFailure: Error {
    public enum Cause: Sendable {
        case connection, timeout, certificate
        /// The response is not HTTP, or is too long.
        case response
    }

    public let cause: Cause
    public let message: String

    init(_ cause: Cause, _ message: String) {
        self.cause = cause
        self.message = message
    }
}

/// Cancels HTTP requests from another thread. `abort` ends all running requests that were given this object, and any
/// that are given it later.
public final class HTTPAbort: Sendable {
    private struct State {
        var isAborted = false
        var wakers: [Int: @Sendable () -> Void] = [:]
        var next = 0
    }

    private let state = Mutex(State())

    public init() {}

    public var isAborted: Bool { state.withLock { $0.isAborted } }

    public func abort() {
        state.withLock { state in
            state.isAborted = true
            for (_, wake) in state.wakers { wake() }
        }
    }

    /// Registers `wake` to be called by `abort`, on the aborting thread. Returns the token with which `removeWaker`
    /// unregisters it.
    func addWaker(_ wake: @escaping @Sendable () -> Void) -> Int {
        state.withLock { state in
            state.next += 1
            state.wakers[state.next] = wake
            return state.next
        }
    }

    func removeWaker(_ token: Int) {
        state.withLock { $0.wakers[token] = nil }
    }
}
