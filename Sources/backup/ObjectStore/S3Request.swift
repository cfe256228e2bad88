// AWS Signature Version 4, on OpenSSL's HMAC. libcurl can sign too, but versions 8.14 to 8.18 sign
// `%2B` in a query as `%20`, and continuation tokens contain it.

import Cryptography
import HTTPClient
import KVBase

struct S3Request {
    var method: String
    /// The object's name; nil for a request on the bucket.
    var name: String?
    /// The query parameters, not yet escaped.
    var query: [String: String] = [:]
    var headers: [HTTPHeader] = []
    var body: Bytes?

    /// The value that replaces the body's hash in a signature. The body is not signed, because objects have checksums
    /// of their own.
    private static let payload = "UNSIGNED-PAYLOAD"
    private static let algorithm = "AWS4-HMAC-SHA256"

    /// Returns the signed HTTP request. `now` is in seconds since 1970.
    func signed(with keys: S3Keys, _ settings: S3Store.Settings, now: Int) -> HTTPRequest {
        let utc = Timestamp(milliseconds: UInt64(clamping: now) * 1_000).utc
        let time = String(utc.prefix(19).filter { $0 != "-" && $0 != ":" }) + "Z"
        var headers = headers
        headers += [
            HTTPHeader("Host", settings.host), HTTPHeader("x-amz-content-sha256", Self.payload),
            HTTPHeader("x-amz-date", time),
        ]
        if let token = keys.token {
            headers.append(HTTPHeader("x-amz-security-token", token))
        }
        let fields = headers.map { ($0.name.lowercased(), $0.value) }.sorted { $0.0 < $1.0 }
        let names = fields.map(\.0).joined(separator: ";")
        let path = settings.path(of: name)
        let query = query.sorted { $0.key < $1.key }.map {
            "\($0.key)=\(HTTPClient.escape($0.value))"
        }
        .joined(separator: "&")
        let canonical = [
            method, path, query, fields.map { "\($0.0):\($0.1)\n" }.joined(), names, Self.payload,
        ]
        let steps = [String(time.prefix(8)), settings.region, "s3", "aws4_request"]
        let scope = steps.joined(separator: "/")
        let digest = HexText.encode(SHA256.digest(Bytes(canonical.joined(separator: "\n").utf8)))
        let message = "\(Self.algorithm)\n\(time)\n\(scope)\n\(digest)"
        let signature = (steps + [message]).reduce(Bytes("AWS4\(keys.secret)".utf8)) {
            SecureBytes.authenticationCode(of: Bytes($1.utf8), key: $0)
        }
        headers.append(
            HTTPHeader(
                "Authorization",
                "\(Self.algorithm) Credential=\(keys.access)/\(scope), SignedHeaders=\(names), "
                    + "Signature=\(HexText.encode(signature))"))
        let url = "\(settings.scheme)\(settings.host)\(path)" + (query.isEmpty ? "" : "?\(query)")
        return HTTPRequest(method, url, headers: headers, body: body)
    }
}
