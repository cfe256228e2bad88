// Objects in a bucket of an S3-compatible store. Requests carry AWS Signature Version 4.

import Checksum
import Cryptography
import Glibc
import HTTPClient
import KVBase
import Synchronization

public final class S3Store: ObjectStore {
    public struct Settings: Sendable {
        /// `http://host:port` or `https://host`.
        public var endpoint: String
        public var bucket: String
        /// In front of every name; empty, or ends with a slash.
        public var prefix: String
        public var region: String
        /// PEM file of the authorities that the endpoint's certificate is checked against; nil: the
        /// system's.
        public var authorityFile: String?

        public init(endpoint: String, bucket: String, prefix: String, region: String) {
            self.endpoint = endpoint
            self.bucket = bucket
            self.prefix = prefix
            self.region = region
        }
    }

    /// More than any object this product stores.
    private static let objectBytesMax = 4 << 30

    private let settings: Settings
    public var description: String { "\(settings.endpoint)/\(settings.bucket)/\(settings.prefix)" }

    /// Whoever signs with one set of keys.
    private struct Signer {
        var keys: S3Keys
        var client: HTTPClient
    }

    /// The first pause before a request is repeated, in microseconds, or up to half as much longer, so that nodes which were
    /// refused together do not come back together; each is twice as long as the one before.
    private static let pauseMin: UInt32 = 100_000
    /// A request is not repeated beyond this many seconds from its start; the second is for an endpoint that never
    /// answered anything, so that whoever has named a wrong one hears of it soon.
    private static let patience = 15
    private static let firstPatience = 4
    private static let sliceMicroseconds: UInt32 = 50_000

    private let readKeys: @Sendable () throws(DatabaseError) -> S3Keys
    private let signer: Mutex<Signer>
    private let aborting = HTTPAbort()
    private let hasAnswered = Atomic(false)
    /// Of the last answer; 0 for none.
    private let date = Atomic<UInt64>(0)
    public var clock: UInt64? {
        let seconds = date.load(ordering: .relaxed)
        return seconds == 0 ? nil : seconds
    }

    /// The status of an answer to a request for a part of which the object has nothing.
    private static let emptyRange = 416

    /// Slower than this no request is given up while it sends or receives.
    private static let bytesPerSecondMin = 256 << 10

    /// `keys` is asked again when those that it gave have ended.
    public init(
        _ settings: Settings, keys: @escaping @Sendable () throws(DatabaseError) -> S3Keys
    ) throws(DatabaseError) {
        self.settings = settings
        readKeys = keys
        signer = Mutex(try Self.signer(try keys(), settings))
    }

    private static func signer(
        _ keys: S3Keys, _ settings: Settings
    ) throws(DatabaseError) -> Signer {
        var security = HTTPSecurity()
        security.authorityFile = settings.authorityFile
        security.user = keys.access
        security.password = keys.secret
        security.signature = "aws:amz:\(settings.region):s3"
        return Signer(keys: keys, client: try HTTPClient(security))
    }

    public func put(
        _ name: String, _ bytes: Bytes, progress: (Int) -> Void
    ) throws(DatabaseError) {
        _ = try request(
            "store \(name)", "PUT", key: settings.prefix + name, body: bytes, progress)
    }

    public func get(
        _ name: String, progress: (Int) -> Void
    ) throws(DatabaseError) -> Bytes {
        try request("fetch \(name)", "GET", key: settings.prefix + name, progress).body
    }

    public func get(_ name: String, _ part: ObjectPart) throws(DatabaseError) -> Bytes {
        let range: String
        switch part {
        case .bytes(let bytes):
            guard !bytes.isEmpty else { return [] }
            range = "bytes=\(bytes.lowerBound)-\(bytes.upperBound - 1)"
        case .last(let count): range = "bytes=-\(count)"
        }
        let answer = try request(
            "fetch \(name)", "GET", key: settings.prefix + name,
            headers: [HTTPHeader("Range", range)])
        guard answer.status != Self.emptyRange else { return [] }
        // A store that knows no parts gives the whole.
        guard answer.status != 206 else { return answer.body }
        return Bytes(answer.body[part.range(in: answer.body.count)])
    }

    public func list() throws(DatabaseError) -> [String] { try list(prefix: "", after: "") }

    public func list(prefix: String, after name: String) throws(DatabaseError) -> [String] {
        var names: [String] = []
        var continuation: String?
        repeat {
            var query = "list-type=2&prefix=\(HTTPClient.escape(settings.prefix + prefix))"
            if !name.isEmpty {
                query += "&start-after=\(HTTPClient.escape(settings.prefix + name))"
            }
            if let continuation {
                query = "continuation-token=\(HTTPClient.escape(continuation))&" + query
            }
            let answer = try request("list \(description)", "GET", query: query)
            let text = String(decoding: answer.body, as: UTF8.self)
            // Proxies and consoles answer with pages of their own: to them every place would be empty.
            guard text.contains("ListBucketResult") else {
                throw DatabaseError(
                    .refused,
                    "cannot list \(description): \(settings.endpoint) returned an unexpected response"
                )
            }
            for key in Self.elements("Key", of: text) where key.hasPrefix(settings.prefix) {
                names.append(String(key.dropFirst(settings.prefix.count)))
            }
            continuation = try rest(of: text, behind: continuation)
        } while continuation != nil
        // Some stores do not know where to begin.
        return names.filter { $0 > name }.sorted()
    }

    /// By which the rest of a listing is asked for; nil: this was the end. One that is cut short would pass for missing
    /// objects.
    private func rest(
        of listing: String, behind former: String?
    ) throws(DatabaseError) -> String? {
        let isCut = Self.elements("IsTruncated", of: listing).first
        let next = Self.elements("NextContinuationToken", of: listing).first ?? ""
        guard isCut != "false", isCut != nil || !next.isEmpty else { return nil }
        guard !next.isEmpty, next != former else {
            throw DatabaseError(
                .refused,
                "cannot list \(description): the listing is truncated and has no new continuation token"
            )
        }
        return next
    }

    public func delete(_ name: String) throws(DatabaseError) {
        do throws(DatabaseError) {
            _ = try request("delete \(name)", "DELETE", key: settings.prefix + name)
        } catch {
            // There is none of that name.
            guard error.code == .storageFailed else { throw error }
        }
    }

    public func abort() { aborting.abort() }

    // MARK: Requests

    /// Each request may be repeated: an object is always put whole, under its own name. `what` is
    /// for messages.
    private func request(
        _ what: String, _ method: String, key: String = "", query: String = "",
        headers more: [HTTPHeader] = [], body: Bytes? = nil, _ progress: (Int) -> Void = { _ in }
    ) throws(DatabaseError) -> HTTPResponse {
        let path = key.isEmpty ? "" : "/" + HTTPClient.escape(key, keeping: "/")
        let url =
            "\(settings.endpoint)/\(settings.bucket)\(path)" + (query.isEmpty ? "" : "?\(query)")
        // The objects carry checksums of their own, so their digest is not part of the signature.
        var headers = [HTTPHeader("x-amz-content-sha256", "UNSIGNED-PAYLOAD")] + more
        if let body {
            headers.append(HTTPHeader("Content-Type", "application/octet-stream"))
            headers.append(Self.digest(of: body))
        }
        let began = Self.uptime
        var pause = Self.pauseMin
        while true {
            let signer = signer.withLock { $0 }
            var request = HTTPRequest(method, url, headers: headers, body: body)
            if let token = signer.keys.token {
                request.headers.append(HTTPHeader("x-amz-security-token", token))
            }
            request.responseBytesMax = Self.objectBytesMax
            request.timeout = .seconds(60 + (body?.count ?? 0) / Self.bytesPerSecondMin)
            var failure: S3Error
            do throws(DatabaseError) {
                let answer = try signer.client.perform(
                    request, abort: aborting, progress: progress)
                hasAnswered.store(true, ordering: .relaxed)
                if let seconds = answer.date { date.store(seconds, ordering: .relaxed) }
                if answer.isSuccess || answer.status == Self.emptyRange { return answer }
                failure = S3Error(answer, from: settings.endpoint)
            } catch {
                failure = S3Error(error)
            }
            let patience =
                hasAnswered.load(ordering: .relaxed) ? Self.patience : Self.firstPatience
            if failure.remedy == .again,
                Self.uptime + Int(pause / 1_000_000) < began + patience,
                rest(pause + .random(in: 0...pause / 2))
            {
                pause *= 2
                continue
            }
            var hasNewKeys = false
            if failure.remedy == .newKeys {
                do throws(DatabaseError) {
                    hasNewKeys = try renew(signer.keys)
                } catch {
                    failure.message += "; \(error.message)"
                }
            }
            guard hasNewKeys else { throw failure.failure(what) }
        }
    }

    /// Seconds that no clock that is set changes.
    private static var uptime: Int {
        var time = timespec()
        clock_gettime(CLOCK_MONOTONIC, &time)
        return time.tv_sec
    }

    /// A bucket with object lock takes nothing without one. Content-MD5 is the one that all stores know: some refuse
    /// every request with a header `x-amz-checksum-...`. So that is only for machines which may not make an MD5.
    private static func digest(of body: Bytes) -> HTTPHeader {
        let md5 = MD5.digest(body)
        var text: Bytes = []
        Base64.append(md5 ?? withUnsafeBytes(of: crc32c(body).bigEndian) { Bytes($0) }, to: &text)
        return HTTPHeader(
            md5 == nil ? "x-amz-checksum-crc32c" : "Content-MD5",
            String(decoding: text, as: UTF8.self))
    }

    /// False when it was aborted meanwhile.
    private func rest(_ microseconds: UInt32) -> Bool {
        var left = microseconds
        while left > 0, !aborting.isAborted {
            usleep(min(left, Self.sliceMicroseconds))
            left -= min(left, Self.sliceMicroseconds)
        }
        return !aborting.isAborted
    }

    /// Whether there are other keys than these now.
    private func renew(_ keys: S3Keys) throws(DatabaseError) -> Bool {
        let new = try readKeys()
        guard new != keys else { return false }
        let signer = try Self.signer(new, settings)
        self.signer.withLock { $0 = signer }
        return true
    }

    /// The texts of all elements of that name: the answers are flat lists, so no XML parser is
    /// needed.
    static func elements(_ name: String, of text: String) -> [String] {
        var found: [String] = []
        var rest = Substring(text)
        while let open = rest.firstRange(of: "<\(name)>"),
            let close = rest[open.upperBound...].firstRange(of: "</\(name)>")
        {
            found.append(unescape(rest[open.upperBound..<close.lowerBound]))
            rest = rest[close.upperBound...]
        }
        return found
    }

    private static let entities: [Substring: Character] = [
        "lt": "<", "gt": ">", "quot": "\"", "apos": "'", "amp": "&",
    ]

    private static func unescape(_ text: Substring) -> String {
        var plain = ""
        var rest = text
        while let start = rest.firstIndex(of: "&"), let end = rest[start...].firstIndex(of: ";") {
            plain += rest[..<start]
            let name = rest[start..<end].dropFirst()
            // Many stores write quotes as numbers.
            let code =
                name.hasPrefix("#x")
                ? UInt32(name.dropFirst(2), radix: 16)
                : name.hasPrefix("#") ? UInt32(name.dropFirst()) : nil
            let numbered = code.flatMap { Unicode.Scalar($0) }.map { Character($0) }
            if let character = entities[name] ?? numbered {
                plain.append(character)
            } else {
                plain += rest[start...end]
            }
            rest = rest[end...].dropFirst()
        }
        return plain + rest
    }
}
