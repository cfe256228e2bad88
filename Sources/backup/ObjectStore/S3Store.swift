// Objects in a bucket of an S3-compatible store.

import Checksum
import Cryptography
import HTTPClient
import KVBase

public final class S3Store: ObjectStore {
    /// The most concurrent requests of one batch. At 30 ms each, that is about 1,000 requests a second, below Amazon's
    /// limits for one prefix.
    static let concurrency = 32

    public let pool = RequestPool(width: S3Store.concurrency)
    private let settings: Settings
    private let client: S3Client

    public var description: String { "\(settings.endpoint)/\(settings.bucket)/\(settings.prefix)" }
    public var clock: UInt64? { client.clock }

    /// `keys` supplies the access keys. It is called at once, and again whenever the server rejects them.
    public convenience init(
        _ settings: Settings, keys: @escaping @Sendable () throws(DatabaseError) -> S3Keys
    ) throws(DatabaseError) {
        try self.init(settings, try S3Credentials { () throws(DatabaseError) in .keys(try keys()) })
    }

    init(_ settings: Settings, _ credentials: S3Credentials) throws(DatabaseError) {
        self.settings = settings
        client = try S3Client(settings, credentials, connections: Self.concurrency)
    }

    public func put(_ name: String, _ bytes: Bytes, progress: (Int) -> Void) throws(DatabaseError) {
        try upload(name, bytes, confirms: true, progress)
    }

    public func putUnconfirmed(_ name: String, _ bytes: Bytes, progress: (Int) -> Void)
        throws(DatabaseError)
    {
        try upload(name, bytes, confirms: false, progress)
    }

    private func upload(_ name: String, _ bytes: Bytes, confirms: Bool, _ progress: (Int) -> Void)
        throws(DatabaseError)
    {
        var request = S3Request(method: "PUT", name: name, body: bytes)
        request.headers = [HTTPHeader("Content-Type", "application/octet-stream")]
        request.headers.append(Self.digest(of: bytes))
        do throws(S3Error) {
            try client.send(request, progress: progress) { (response) throws(S3Error) in
                // An ETag is not always an MD5, so only its presence counts.
                if confirms, !response.hasEntityTag { try confirm(name, bytes) }
            }
        } catch {
            throw error.failure("store \(name)")
        }
    }

    /// Reads the object `name` back after its upload, and throws a retryable error unless it equals `bytes`. Used when
    /// the response had no ETag, since it may come from a gateway that stored nothing.
    private func confirm(_ name: String, _ bytes: Bytes) throws(S3Error) {
        do throws(S3Error) {
            if try client.send(S3Request(method: "GET", name: name), read: { $0.body == bytes }) {
                return
            }
        } catch {
            guard error.remedy == .missing else { throw error }
        }
        throw S3Error(.again, "\(settings.endpoint) reported success but did not store the object")
    }

    public func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes {
        do throws(S3Error) {
            return try client.send(S3Request(method: "GET", name: name), progress: progress) {
                $0.body
            }
        } catch {
            throw error.failure("fetch \(name)")
        }
    }

    public func get(_ name: String, _ part: ObjectPart) throws(DatabaseError) -> Bytes {
        do throws(S3Error) {
            return try fetch(name, part)
        } catch {
            throw error.failure("fetch \(name)")
        }
    }

    private func fetch(_ name: String, _ part: ObjectPart) throws(S3Error) -> Bytes {
        let range: String
        switch part {
        case .bytes(let bytes):
            guard !bytes.isEmpty else { return [] }
            range = "bytes=\(bytes.lowerBound)-\(bytes.upperBound - 1)"
        case .last(let count): range = "bytes=-\(count)"
        }
        let request = S3Request(method: "GET", name: name, headers: [HTTPHeader("Range", range)])
        let response = try client.send(request, read: { $0 })
        switch response.status {
        case S3Client.emptyRange: return []
        case 206: return response.body
        // A store without range requests returns the whole object.
        default: return Bytes(response.body[part.range(in: response.body.count)])
        }
    }

    public func list() throws(DatabaseError) -> [String] { try list(prefix: "", after: "") }

    public func list(prefix: String, after name: String) throws(DatabaseError) -> [String] {
        try entries(prefix: prefix, after: name).keys.sorted()
    }

    public func inventory(prefix: String) throws(DatabaseError) -> ObjectInventory {
        let entries = try entries(prefix: prefix, after: "")
        var inventory = ObjectInventory(names: entries.keys.sorted())
        // A read is the only test for a restored copy that works with every store.
        try pool.forEach(entries.filter(\.value).map(\.key)) { (name) throws(DatabaseError) in
            try self.isArchived(name)
        } consume: { (name, result) throws(DatabaseError) in
            if try result.get() { inventory.archived.insert(name) }
        }
        return inventory
    }

    private func isArchived(_ name: String) throws(DatabaseError) -> Bool {
        do throws(S3Error) {
            _ = try fetch(name, .bytes(0..<1))
            return false
        } catch {
            guard [.archived, .missing].contains(error.remedy) else {
                throw error.failure("fetch \(name)")
            }
            return error.remedy == .archived
        }
    }

    /// Lists the objects whose names begin with `prefix` and sort after `start`. Each name maps to whether the object
    /// has an offline storage class. Throws if the listing is incomplete, since objects would then seem to be missing.
    private func entries(prefix: String, after start: String) throws(DatabaseError) -> [String:
        Bool]
    {
        var entries: [String: Bool] = [:]
        var tokens: Set<String> = []
        var query = ["list-type": "2", "prefix": settings.prefix + prefix]
        if !start.isEmpty { query["start-after"] = settings.prefix + start }
        while true {
            let page = try page(query)
            let count = entries.count
            for entry in page.entries where entry.key.hasPrefix(settings.prefix + prefix) {
                let name = String(entry.key.dropFirst(settings.prefix.count))
                // Some stores ignore start-after.
                if name > start { entries[name] = entry.hasArchiveClass }
            }
            if page.isTruncated == false { return entries }
            if page.isTruncated == nil, page.token == nil {
                // The store does not say that this is the end, so ask for what follows.
                guard entries.count > count else { return entries }
                query["start-after"] = page.entries.last?.key
                query["continuation-token"] = nil
                tokens = []
                continue
            }
            guard let token = page.token, tokens.insert(token).inserted else {
                throw DatabaseError(
                    .refused,
                    "cannot list \(description): the listing is truncated and has no new continuation token"
                )
            }
            query["continuation-token"] = token
        }
    }

    private func page(_ query: [String: String]) throws(DatabaseError) -> S3Listing {
        do throws(S3Error) {
            return try client.send(S3Request(method: "GET", query: query)) {
                (response) throws(S3Error) in try S3Listing(response.body, from: settings.endpoint)
            }
        } catch {
            throw error.failure("list \(description)")
        }
    }

    public func delete(_ name: String) throws(DatabaseError) {
        do throws(S3Error) {
            try client.send(S3Request(method: "DELETE", name: name), read: { _ in })
        } catch {
            guard error.remedy == .missing else { throw error.failure("delete \(name)") }
        }
    }

    public func abort() { client.abort() }

    /// Returns the checksum header for an upload of `body`, which buckets with object lock require. It is
    /// `Content-MD5`, since some stores refuse the alternative, or `x-amz-checksum-crc32c` if this machine's policy
    /// forbids MD5.
    private static func digest(of body: Bytes) -> HTTPHeader {
        let md5 = MD5.digest(body)
        var text: Bytes = []
        Base64.append(md5 ?? withUnsafeBytes(of: crc32c(body).bigEndian) { Bytes($0) }, to: &text)
        return HTTPHeader(
            md5 == nil ? "x-amz-checksum-crc32c" : "Content-MD5",
            String(decoding: text, as: UTF8.self))
    }
}
