import AdminHTTP
import KVBase

/// Keeps other web sites from calling the console or the HTTP API through an operator's browser.
struct ConsoleOrigin: Sendable {
    private let policy: OriginPolicy

    init(hosts: [String]) { policy = OriginPolicy(hosts: hosts) }

    /// Returns the error for a cross-site request, or nil for one from the console or from a client that is not a
    /// browser.
    func refusal(of request: AdminHTTP.AdminRequest) -> (status: Int, error: DatabaseError)? {
        if let (status, reason) = policy.refusal(of: request, checksHost: true) {
            return (status, DatabaseError(.refused, reason))
        }
        // Browsers send this type to another origin only after a CORS preflight, which is never granted.
        guard
            request.method != "POST"
                || request.field("Content-Type")?.hasPrefix("application/json") == true
        else {
            return (415, DatabaseError(.invalidRequest, "Content-Type must be application/json"))
        }
        return nil
    }
}
