// Classifies the failures of S3 requests.
// Source: "Error responses" of the Amazon S3 API reference.

import HTTPClient
import KVBase

struct S3Error: Error {
    enum Remedy {
        /// Retry after a pause.
        case again
        /// The server rejected the credentials. Fetch them again, and retry if they have changed.
        case newKeys
        /// There is no such object.
        case missing
        /// The object is in an archive storage class.
        case archived
        /// Retrying cannot help; an operator must act.
        case none
    }

    var remedy: Remedy
    var message: String

    private static let transient: Set<String> = [
        "BadDigest", "IncompleteBody", "InternalError", "OperationAborted", "RequestTimeout",
        "ServiceUnavailable", "SlowDown",
    ]
    private static let expired: Set<String> = [
        "ExpiredToken", "InvalidAccessKeyId", "InvalidToken", "TokenRefreshRequired",
    ]

    init(_ remedy: Remedy, _ message: String) {
        self.remedy = remedy
        self.message = message
    }

    /// Creates the error that an S3 response represents, or returns nil if the request succeeded. It also checks the
    /// body of a status 200, where a server reports a failure that occurred after it sent the status.
    init?(_ response: HTTPResponse, from endpoint: String) {
        let status = response.status
        // A part of an object may begin with any bytes, and a whole one with its format's magic number.
        guard status != 206 else { return nil }
        let document = XMLElements(response.body.prefix(4_096))
        guard !response.isSuccess || document.root == "Error" else { return nil }
        let code = document["Code"] ?? ""
        let words = [code, document["Message"] ?? ""].filter { !$0.isEmpty }
        message =
            "\(endpoint) answers \(status)"
            + (words.isEmpty ? "" : " (\(words.joined(separator: ": ")))")
        if code == "InvalidObjectState" {
            remedy = .archived
            message += ": restore the object from its archive storage class first"
        } else if Self.expired.contains(code) || [401, 403].contains(status) {
            // A new secret for the same access key shows only as a wrong signature.
            remedy = .newKeys
        } else if response.isSuccess || status >= 500 || [408, 429].contains(status)
            || Self.transient.contains(code)
        {
            remedy = .again
        } else {
            remedy = status == 404 && code != "NoSuchBucket" ? .missing : .none
        }
    }

    /// Converts the error to a `DatabaseError` whose message starts with `what`, the failed action. Only a missing
    /// object becomes `.storageFailed`.
    func failure(_ what: String) -> DatabaseError {
        let code: ErrorCode =
            switch remedy {
            case .again: .unavailable
            case .archived: .refused
            case .newKeys, .none: .refused
            case .missing: .storageFailed
            }
        return DatabaseError(code, "\(what): \(message)")
    }
}
