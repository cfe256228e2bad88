// Reading a page of a daemon's admin server: `/readyz`, `/livez`, `/metrics`.

import Cryptography
import Glibc
import HTTPClient
import KVBase

/// One HTTP response of a daemon's admin server.
public struct AdminPage: Sendable {
    public var status: Int
    public var body: String

    /// The largest response that is read into memory.
    private static let bytesMax = 16 << 20
    /// The environment variable that forbids sending credentials over plain HTTP, unless it is empty, `0` or `false`.
    private static let tlsVariable = "RANGEKEEPER_REQUIRE_ADMIN_TLS"
    private static let requiresTLS =
        getenv(tlsVariable).map { !["", "0", "false"].contains(String(cString: $0)) } ?? false

    /// Fetches `path` from the admin server at `address` (`host:port`). `identity` authenticates the request for
    /// restricted pages, and verifies the server's certificate if it uses TLS.
    public static func get(
        _ path: String, from address: String, identity: ClientIdentity? = nil, deadline: Deadline
    ) throws(ClientError) -> AdminPage {
        guard let (host, port) = BlockingSocket.split(address),
            !host.contains(where: "/?#@".contains)
        else { throw ClientError(.answered(.invalidRequest), "'\(address)' is not HOST:PORT") }
        let server = (host.contains(":") ? "[\(host)]" : host) + ":" + port
        let target = server + HTTPClient.escape(path, keeping: "/?&=%+,:;@")
        guard let identity else { return try fetch("http://" + target, deadline) }
        let isPlain = try servesPlainHTTP(server, deadline)
        if isPlain, requiresTLS {
            throw ClientError(
                .answered(.refused),
                "\(server) serves plain HTTP, which \(tlsVariable) forbids; set admin.tls there")
        }
        let scheme = isPlain ? "http://" : "https://"
        let signature = identity.authorization(for: "GET", String(path.prefix { $0 != "?" }))
        return try fetch(
            scheme + target, deadline, headers: [HTTPHeader("Authorization", signature)],
            authorities: identity.authorities)
    }

    /// Returns whether `server` speaks plain HTTP, by requesting its index page without credentials; a TLS port answers
    /// 400 or hangs up. Trying TLS first would be slow: a plain port may wait for a request line until it times out.
    private static func servesPlainHTTP(_ server: String, _ deadline: Deadline) throws(ClientError)
        -> Bool
    {
        do throws(ClientError) {
            return try fetch("http://\(server)/", deadline).status != 400
        } catch {
            guard error.kind != .timeout else { throw error }
            return false
        }
    }

    private static func fetch(
        _ url: String, _ deadline: Deadline, headers: [HTTPHeader] = [],
        authorities: [Certificate]? = nil
    ) throws(ClientError) -> AdminPage {
        var security = HTTPSecurity()
        security.usesProxies = false
        security.authorities = authorities?.flatMap(\.pem)
        var request = HTTPRequest("GET", url, headers: headers)
        request.connectTimeout = .milliseconds(deadline.millisecondsLeft)
        request.timeout = request.connectTimeout
        request.responseBytesMax = bytesMax
        do throws(HTTPFailure) {
            let response = try HTTPClient.performOnce(request, security)
            return AdminPage(
                status: response.status, body: String(decoding: response.body, as: UTF8.self))
        } catch {
            switch error.cause {
            case .connection: throw ClientError(.unreachable, error.message)
            case .timeout: throw ClientError(.timeout, error.message)
            case .response: throw ClientError(.malformed, error.message)
            case .certificate:
                throw ClientError(
                    .answered(.unauthenticated),
                    error.message
                        + ": it must be valid now, name this host, and come from the cluster's CA")
            }
        }
    }

    /// The sum of all samples of a metric family in a `/metrics` page; nil when it has none.
    public func sum(ofMetric name: String) -> Double? {
        var sum: Double?
        for line in body.split(separator: "\n") where line.hasPrefix(name) {
            let rest = line.dropFirst(name.count)
            guard rest.first == " " || rest.first == "{",
                let value = rest.split(separator: " ").last, let number = Double(value)
            else { continue }
            sum = (sum ?? 0) + number
        }
        return sum
    }
}
