// The keys that sign S3 requests.

import HTTPClient
import KVBase

public struct S3Keys: Hashable, Sendable {
    public var access: String
    public var secret: String
    /// The session token of temporary credentials.
    public var token: String?

    public init(access: String, secret: String, token: String? = nil) {
        self.access = access
        self.secret = secret
        self.token = token?.isEmpty == true ? nil : token
    }

    /// Returns the current keys from the credentials file `file`, or for nil from the default sources. If the profile
    /// names a `credential_process`, this runs it.
    public static func find(_ file: String?) throws(DatabaseError) -> S3Keys {
        try S3Credentials(file: file).current(abort: HTTPAbort())
    }

    /// Returns these keys unchanged, or throws if the access key or token has a control character, since both go into
    /// HTTP headers.
    func validated() throws(DatabaseError) -> S3Keys {
        guard (access + (token ?? "")).utf8.allSatisfy({ $0 >= 0x20 }) else {
            throw DatabaseError(
                .invalidRequest, "the S3 access key or session token contains a control character")
        }
        return self
    }
}
