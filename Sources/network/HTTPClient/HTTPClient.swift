// HTTP/1.1 requests by libcurl. Calls block: they belong on a thread of their own.

import CCurl
import KVBase
import Synchronization

/// An HTTP client that several threads may use at once. It keeps connections for reuse.
public final class HTTPClient: Sendable {
    private let security: HTTPSecurity
    /// The libcurl handles that no request uses, each with its open connections.
    private let idle = Mutex<[TransferHandle]>([])
    private let idleConnectionsMax: Int

    /// Whether libcurl's global initialization succeeded. The first access runs it, which must happen once before any
    /// thread uses libcurl.
    private static let isReady: Bool = curl_global_init(Int(CURL_GLOBAL_DEFAULT)) == CURLE_OK

    public init(_ security: HTTPSecurity = HTTPSecurity(), idleConnectionsMax: Int = 4)
        throws(DatabaseError)
    {
        guard Self.isReady else { throw DatabaseError(.unavailable, "cannot initialize libcurl") }
        self.security = security
        self.idleConnectionsMax = idleConnectionsMax
    }

    /// Sends the request, blocks until the response is complete, and returns it whatever its status. Throws
    /// `.unavailable` if there is no response or it is too long; the request may still have taken effect. `progress`
    /// gets the bytes of the request body sent so far or, if there is no body, the response bytes received.
    public func perform(
        _ request: HTTPRequest, abort: HTTPAbort? = nil, progress: (Int) -> Void = { _ in }
    ) throws(DatabaseError) -> HTTPResponse {
        try run(request, abort: abort, receive: nil, progress)
    }

    /// Sends the request, and passes the body of a 2xx response to `receive` as it arrives, on the calling thread.
    /// Returns a response with an empty body when the body ends or `receive` returns false. For any other status,
    /// returns the response with its whole body. Throws `.unavailable` if the transfer fails or is cancelled through
    /// `abort`.
    public func stream(
        _ request: HTTPRequest, abort: HTTPAbort? = nil,
        receive: @escaping (UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> HTTPResponse {
        try run(request, abort: abort, receive: receive) { _ in }
    }

    /// Performs one request on a new connection, which is closed afterwards.
    public static func performOnce(
        _ request: HTTPRequest, _ security: HTTPSecurity
    ) throws(HTTPFailure) -> HTTPResponse {
        guard isReady, let handle = TransferHandle() else {
            throw HTTPFailure(.connection, "cannot initialize libcurl")
        }
        return try handle.run(request, security, abort: nil, receive: nil) { _ in }
    }

    /// Percent-encodes `text` by RFC 3986, as request signatures require. ASCII characters in
    /// `kept` stay as they are.
    public static func escape(_ text: String, keeping kept: String = "") -> String {
        var escaped = ""
        for byte in text.utf8 {
            let scalar = Unicode.Scalar(byte)
            let isPlain =
                ("A"..."Z").contains(scalar) || ("a"..."z").contains(scalar)
                || ("0"..."9").contains(scalar) || "-._~".unicodeScalars.contains(scalar)
                || kept.unicodeScalars.contains(scalar)
            if isPlain {
                escaped.unicodeScalars.append(scalar)
            } else {
                let digits = String(byte, radix: 16, uppercase: true)
                escaped += "%" + (digits.utf8.count == 1 ? "0" : "") + digits
            }
        }
        return escaped
    }

    // MARK: Helpers

    private func run(
        _ request: HTTPRequest, abort: HTTPAbort?,
        receive: ((UnsafeRawBufferPointer) -> Bool)?, _ progress: (Int) -> Void
    ) throws(DatabaseError) -> HTTPResponse {
        var kept = idle.withLock { $0.popLast() }
        if kept == nil { kept = TransferHandle() }
        guard let handle = kept else {
            throw DatabaseError(.unavailable, "cannot create a libcurl handle")
        }
        defer {
            idle.withLock { if $0.count < idleConnectionsMax { $0.append(handle) } }
        }
        do throws(HTTPFailure) {
            return try handle.run(request, security, abort: abort, receive: receive, progress)
        } catch {
            throw DatabaseError(.unavailable, error.message)
        }
    }
}
