// Browsers also send what pages of strangers tell them to. Only pages of the console are heard.

import AdminHTTP
import KVBase

struct ConsoleOrigin: Sendable {
    private let policy: OriginPolicy

    init(hosts: [String]) { policy = OriginPolicy(hosts: hosts) }

    /// Nil for a request that a page of the console has sent, or somebody without a browser.
    func refusal(of request: AdminHTTP.AdminRequest) -> (status: Int, error: DatabaseError)? {
        if let (status, reason) = policy.refusal(of: request, checksHost: true) {
            return (status, DatabaseError(.refused, reason))
        }
        // Without asking first, browsers send other types only.
        guard request.field("Content-Type")?.hasPrefix("application/json") == true else {
            return (415, DatabaseError(.invalidRequest, "the body has to be application/json"))
        }
        return nil
    }
}
