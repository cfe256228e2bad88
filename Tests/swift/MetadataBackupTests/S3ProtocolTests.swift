// Addresses, signatures, and responses that only look like successes.

import HTTPClient
import KVBase
import Synchronization
import TestKit
import Testing

@testable import ObjectStore

@Suite struct S3ProtocolTests {
    private static let keys = S3Keys(access: "A", secret: "B", token: "T")
    private static let stored = "HTTP/1.1 200 OK\r\netag: \"not-md5\"\r\nContent-Length: 0\r\n\r\n"
    private static let end = "<IsTruncated>false</IsTruncated></ListBucketResult>"

    private static func response(_ status: Int, _ body: String) -> String {
        "HTTP/1.1 \(status) Status\r\nContent-Length: \(body.utf8.count)\r\n\r\n\(body)"
    }

    private static func error(_ status: Int, _ code: String) -> String {
        response(status, " <?xml version=\"1.0\"?><Error><Code>\(code)</Code></Error>")
    }

    private static func entry(_ name: String, _ storageClass: String = "STANDARD") -> String {
        "<Contents><Key>p/\(name)</Key><StorageClass>\(storageClass)</StorageClass></Contents>"
    }

    /// Serves exactly these responses, and returns the request lines.
    @discardableResult
    private func serving(_ responses: String..., to body: (any ObjectStore) throws -> Void) throws
        -> [String]
    {
        let seen = Mutex<[String]>([])
        let server = LoopbackServer { request, responder in
            let index = seen.withLock {
                $0.append(String(request.line))
                return $0.count - 1
            }
            responder.send(
                index < responses.count ? responses[index] : Self.error(400, "Unexpected"))
        }
        defer { server.close() }
        try body(S3Store(S3Store.Settings("s3://b/p?endpoint=\(server.url)")) { Self.keys })
        let lines = seen.withLock { $0 }
        #expect(lines.count == responses.count, "\(lines)")
        return lines
    }

    @Test(arguments: [
        ("b", "https://s3.us-east-1.amazonaws.com/b/x"),
        ("b/p?region=cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn/b/p/x"),
        ("b?region=eusc-de-east-1", "https://s3.eusc-de-east-1.amazonaws.eu/b/x"),
        ("b/p/?addressing=virtual", "https://b.s3.us-east-1.amazonaws.com/p/x"),
        ("b?addressing=virtual&endpoint=http://s3.test:9000/", "http://b.s3.test:9000/x"),
        ("B_1?endpoint=https://s3.test:443/gateway", "https://s3.test/gateway/B_1/x"),
    ])
    func addressesAreComputed(location: String, url: String) throws {
        let settings = try S3Store.Settings("s3://\(location)")
        #expect(
            S3Request(method: "GET", name: "x").signed(with: Self.keys, settings, now: 0).url == url
        )
    }

    @Test(arguments: [
        "?region=a", "b?addressing=dns", "b?region=other.test/", "other.test#?addressing=virtual",
        "b?addressing=virtual&endpoint=http://127.0.0.1:1", "b?credential_process=true",
    ])
    func invalidLocationsAreRefused(location: String) {
        let error = #expect(throws: DatabaseError.self) { try S3Store.Settings("s3://\(location)") }
        #expect(error?.code == .invalidRequest)
    }

    @Test(arguments: [
        (
            S3Request(method: "GET", query: ["list-type": "2", "continuation-token": "a+b/ ="]),
            "b7046af992d01f80e71d8828dce50aa882ad522e979f8b3ab8e261d25d404542"
        ),
        (
            S3Request(method: "GET", name: "x y"),
            "8dee6e073a19b17824bb7bdd9cf958aa02d5cd58d8a6d39fdf06db09f80d22bd"
        ),
    ])
    func signaturesEqualThoseOfBotocore(request: S3Request, signature: String) throws {
        let settings = try S3Store.Settings("s3://b/p+é?region=eu-west-1")
        let headers = request.signed(with: Self.keys, settings, now: 1_800_000_000).headers
        let expected =
            "AWS4-HMAC-SHA256 Credential=A/20270115/eu-west-1/s3/aws4_request, "
            + "SignedHeaders=host;x-amz-content-sha256;x-amz-date;x-amz-security-token, Signature=\(signature)"
        #expect(headers.last == HTTPHeader("Authorization", expected))
    }

    @Test(arguments: [(200, "InternalError"), (400, "BadDigest")])
    func aFailedUploadIsRetried(status: Int, code: String) throws {
        try serving(Self.error(status, code), Self.stored) { try $0.put("x", [1]) }
    }

    @Test func anUploadWithoutAnEntityTagIsReadBack() throws {
        let bare = Self.response(200, "")
        let lines = try serving(bare, Self.error(404, "NoSuchKey"), bare, Self.response(200, "a")) {
            try $0.put("x", Bytes("a".utf8))
        }
        #expect(lines.map { $0.prefix(3) } == ["PUT", "GET", "PUT", "GET"])
        try serving(bare) { try $0.putUnconfirmed("x", [1]) { _ in } }
    }

    @Test func aListingThatIsCutAnywhereIsRetried() throws {
        let whole = "<ListBucketResult>" + Self.entry("1") + Self.entry("2") + Self.end
        let malformed = ["<ListBucketResult>" + Self.entry("&none;") + Self.end]
        for text in (0..<whole.count).map({ String(whole.prefix($0)) }) + malformed {
            let error = #expect(throws: S3Error.self) { try S3Listing(Bytes(text.utf8), from: "") }
            #expect(error?.remedy == .again)
        }
        try serving(Self.response(200, String(whole.prefix(95))), Self.response(200, whole)) {
            store throws in
            #expect(try store.list() == ["1", "2"])
        }
    }

    @Test func anUnmarkedEndOfAListingIsConfirmed() throws {
        let pages = [Self.entry("c1"), Self.entry("c2"), ""].map {
            Self.response(200, "<ListBucketResult>\($0)</ListBucketResult>")
        }
        let lines = try serving(pages[0], pages[1], pages[2]) { store throws in
            #expect(try store.list(prefix: "c") == ["c1", "c2"])
        }
        #expect(lines.last == "GET /b?list-type=2&prefix=p%2Fc&start-after=p%2Fc2 HTTP/1.1")
    }

    @Test(arguments: [false, true])
    func anObjectIsArchivedUntilItIsRestored(isRestored: Bool) throws {
        let listing =
            "<ListBucketResult>" + Self.entry("1", "GLACIER_IR") + Self.entry("2", "GLACIER")
            + Self.end
        let probe = isRestored ? Self.response(206, "x") : Self.error(403, "InvalidObjectState")
        try serving(Self.response(200, listing), probe) {
            let found = try $0.inventory(prefix: "")
            #expect(found == ObjectInventory(names: ["1", "2"], archived: isRestored ? [] : ["2"]))
        }
    }
}
