// Protects admin pages from foreign web pages: cross-site request forgery and DNS rebinding.

public struct OriginPolicy: Sendable {
    /// The daemon's DNS names, in lower case.
    private let hosts: Set<String>

    public init(hosts: [String]) { self.hosts = Set(hosts.map { $0.lowercased() } + ["localhost"]) }

    /// Returns the status and reason for refusing the request, or nil if it is allowed. With
    /// `checksHost`, the `Host` header must be an IP address or a name of this daemon.
    public func refusal(of request: AdminRequest, checksHost: Bool) -> (
        status: Int, reason: String
    )? {
        let authority = request.field("Host") ?? ""
        let host = Self.host(of: authority)
        // An attacker who points a DNS name at this daemon gets pages of the same origin.
        guard !checksHost || Self.isAddress(host) || hosts.contains(host.lowercased()) else {
            return (
                421,
                "unknown host name \(host): use the IP address of this daemon, or add the name to security.hosts"
            )
        }
        let origin = request.field("Origin").map { String($0.drop { $0 != "/" }.dropFirst(2)) }
        // Other sites may link to a page: they cannot read the response.
        guard origin == nil || origin == authority,
            request.method != "POST"
                || ["same-origin", nil].contains(request.field("Sec-Fetch-Site"))
        else { return (403, "cross-origin requests are not allowed") }
        return nil
    }

    /// Returns the host of a URL's authority, without brackets and port.
    private static func host(of authority: String) -> String {
        authority.hasPrefix("[")
            ? String(authority.dropFirst().prefix { $0 != "]" })
            : String(authority.prefix { $0 != ":" })
    }

    /// Whether `host` is an IP address. No DNS name consists of digits and dots, or has a colon.
    private static func isAddress(_ host: String) -> Bool {
        !host.isEmpty
            && (host.contains(":") || host.utf8.allSatisfy { $0 == 0x2E || 0x30...0x39 ~= $0 })
    }
}

extension AdminRequest {
    /// Whether a browser may have sent the request. A same-origin GET over plain HTTP has neither
    /// `Origin` nor `Sec-Fetch-Site`, and some browsers let scripts replace `User-Agent`. Browsers
    /// also add `Accept-Language`, which curl and Prometheus do not send.
    public var mayBeFromBrowser: Bool {
        ["Origin", "Sec-Fetch-Site", "Referer", "Accept-Language"].contains { field($0) != nil }
            || field("User-Agent")?.hasPrefix("Mozilla/") == true
    }
}
