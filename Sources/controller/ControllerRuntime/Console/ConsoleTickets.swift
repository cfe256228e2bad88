import Cryptography
import KVBase
import SecurityCore

/// Issues and verifies tickets, the signed session cookies of the web console. A ticket is valid only in the process
/// that issued it.
struct ConsoleTickets {
    /// The lifetime of a ticket, the same as for a certificate from `kvctl user login`.
    private static let seconds: UInt64 = 12 * 3_600
    /// How many milliseconds in the future a ticket's issue time may be, in case the clock was set back. A ticket dated
    /// further ahead is refused, because it would outlast a revocation.
    private static let tolerance: UInt64 = 60_000
    /// The most logouts remembered per user. At this limit, all tickets older than those remembered count as logged
    /// out.
    static let logoutsMax = 256

    private let key = SecureRandom.bytes(32)
    /// The issue times of the tickets that were logged out, by user and in ascending order.
    private var loggedOut: [String: [UInt64]] = [:]

    /// Returns the `Set-Cookie` value with a new ticket for `user`, issued at `now` (milliseconds since 1970). The
    /// ticket is bound to `password`, the stored password verifier that matched at login, so it is not valid for a
    /// later user of the same name.
    func cookie(for user: String, password: Bytes, of cluster: UInt64, isSecure: Bool, now: UInt64)
        -> String
    {
        let content = "\(now).\(user)"
        return Self.name(cluster) + "=\(code(content, password)).\(content)"
            + Self.attributes(isSecure, seconds: Self.seconds)
    }

    /// Invalidates the user's ticket that was issued at `since` (milliseconds since 1970), including any copies of it.
    mutating func logOut(_ user: String, since: UInt64) {
        loggedOut[user] = (loggedOut[user, default: []] + [since]).sorted().suffix(Self.logoutsMax)
    }

    private func isLoggedOut(_ user: String, since: UInt64) -> Bool {
        guard let times = loggedOut[user] else { return false }
        return times.contains(since) || times.count == Self.logoutsMax && since < times[0]
    }

    /// Returns the value of `Set-Cookie` that deletes the cookie.
    static func end(of cluster: UInt64, isSecure: Bool) -> String {
        name(cluster) + "=" + attributes(isSecure, seconds: 0)
    }

    /// Returns the user and the issue time of the first valid ticket in `cookies`, the `Cookie` header, or nil if there
    /// is none. `passwords` returns a user's current password verifiers.
    func holder(
        in cookies: String?, of cluster: UInt64, now: UInt64, passwords: (String) -> [Bytes]
    ) -> (identity: Identity, since: UInt64)? {
        let prefix = Self.name(cluster) + "="
        for cookie in (cookies ?? "").split(separator: ";") {
            let text = cookie.drop { $0 == " " }
            guard text.hasPrefix(prefix) else { continue }
            let parts = text.dropFirst(prefix.count).split(separator: ".", maxSplits: 2)
            guard parts.count == 3, let since = UInt64(parts[1]),
                passwords(String(parts[2])).contains(where: {
                    SecureBytes.areEqual(
                        Bytes(parts[0].utf8), Bytes(code("\(since).\(parts[2])", $0).utf8))
                }), since <= now + Self.tolerance, now < since + Self.seconds * 1_000,
                !isLoggedOut(String(parts[2]), since: since)
            else { continue }
            return (Identity(.user, String(parts[2])), since)
        }
        return nil
    }

    private func code(_ content: String, _ password: Bytes) -> String {
        let text = "\(HexText.encode(password)).\(content)"
        return HexText.encode(SecureBytes.authenticationCode(of: Bytes(text.utf8), key: key))
    }

    /// Returns the cookie's name. It includes the cluster ID, because browsers share cookies among all ports of a host.
    private static func name(_ cluster: UInt64) -> String { "rangekeeper-\(hex(cluster))" }

    /// Returns the cookie's attributes. They omit `Path`, so that the cookie applies to the directory of the request,
    /// which also works behind a proxy with another prefix.
    private static func attributes(_ isSecure: Bool, seconds: UInt64) -> String {
        "; Max-Age=\(seconds); HttpOnly; SameSite=Strict"
            + (isSecure ? "; Secure" : "")
    }
}
