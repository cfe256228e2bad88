import KVBase
import OperatorClient
import Trust
import WireProtocol

/// Finds and fetches the debug pages of other daemons, as kvctl does, for callers that have only a browser.
struct DaemonPages {
    private static let timeoutSeconds = 2.0

    let sessions: SessionTable
    let keyring: Keyring

    var routers: [(name: String, admin: String)] {
        sessions.routers.compactMap { $0.addresses.count > 1 ? ($0.name, $0.addresses[1]) : nil }
    }

    /// The credentials to present to other daemons. Nil while this controller has no certificate, in which case no
    /// daemon requires one.
    var identity: ClientIdentity? {
        try? ClientIdentity(
            keyring.credentials.content, from: "this controller",
            trusted: keyring.credentials.trusted)
    }

    /// Fetches a page from each daemon, and lists those that did not respond. Blocks.
    static func read(
        _ path: String, of daemons: [(name: String, admin: String)], _ identity: ClientIdentity?
    ) throws(DatabaseError) -> (pages: [DaemonPage], silent: [(name: String, reason: String)]) {
        let (pages, silent) = DaemonPage.read(
            path, of: daemons, identity: identity, timeout: timeoutSeconds)
        if pages.isEmpty, let first = silent.first {
            throw DatabaseError(.unavailable, "no daemon responds; \(first.name): \(first.reason)")
        }
        return (pages, silent)
    }
}
