import KVBase
import MetadataCore

/// A full read of the metadata in etcd, from which the local copy (`EtcdMirror`) is initialized or reloaded.
struct EtcdImage: Sendable {
    /// The etcd revision of the image, after which a watch continues.
    var revision: UInt64 = 0
    var cluster: UInt64 = 0
    var head = EtcdHead()
    var headModRevision: UInt64 = 0
    /// All metadata records and leases, or nil if the head's sequence number shows that the caller already has them.
    var state: RevisionedState?
    var leases: [LeaseID: EtcdLease] = [:]
    var alive: Set<LeaseID> = []
    var parts: [EtcdMirror.PartSet] = []
    var controllers: [EtcdControllerEntry] = []
    var election: EtcdElectionRecord?
}

/// Reads all keys under the cluster's prefix at one etcd revision, page by page. It blocks, so a worker thread runs it.
struct EtcdImageReader {
    let gateway: EtcdGateway
    let layout: EtcdLayout
    /// The sequence number of the newest mutation in the caller's copy, or nil if it has no copy. If etcd is at the
    /// same mutation, the records are not read.
    let known: UInt64?
    /// The ID of the migration whose staged, not yet valid metadata is read, or nil for committed metadata.
    let incoming: UInt64?

    /// The timeout of each page. It is long, because the caller needs all pages.
    private static let patience = Duration.seconds(30)
    private static let pageRecordsMax = 2_000
    private static let pageBytesWanted = 8 << 20

    /// Reads all metadata at one etcd revision. Throws `outOfRange` if etcd compacts that revision during the read, in
    /// which case the caller must retry.
    func read() throws(EtcdFailure) -> EtcdImage {
        do throws(DatabaseError) {
            return try readImage()
        } catch {
            if let refused = refusal { throw refused }
            throw .unavailable(error.message)
        }
    }

    /// Keeps the error of the last failed etcd request, so that `read` can distinguish it from data that cannot be
    /// decoded.
    private let refusals = Refusals()
    private final class Refusals { var last: EtcdFailure? }
    private var refusal: EtcdFailure? { refusals.last }

    init(gateway: EtcdGateway, layout: EtcdLayout, known: UInt64?, incoming: UInt64? = nil) {
        self.gateway = gateway
        self.layout = layout
        self.known = known
        self.incoming = incoming
    }

    private func call<Message: EtcdMessage>(_ path: String, _ body: Bytes) throws(DatabaseError)
        -> Message
    {
        do throws(EtcdFailure) {
            return try gateway.call(path, body, timeout: Self.patience)
        } catch {
            refusals.last = error
            throw DatabaseError(.unavailable, error.message)
        }
    }

    private func readImage() throws(DatabaseError) -> EtcdImage {
        var image = EtcdImage()
        let first: EtcdTransactionResponse = try call(
            EtcdPath.transaction,
            EtcdRequest.transaction(
                EtcdTransaction(success: [.get(key: layout.head), .get(key: layout.election)])))
        image.revision = first.header.revision
        image.cluster = first.header.cluster
        if let record = first.records.first?.first {
            if let incoming, case .incoming(incoming, _, let head) = try EtcdHead.Mark(record.value)
            {
                image.head = head
            } else {
                image.head = try EtcdHead(record.value)
            }
            image.headModRevision = record.modRevision
        }
        if first.records.count > 1, let record = first.records[1].first {
            image.election = EtcdElectionRecord(record)
        }
        try readControlKeys(into: &image)
        if image.head.sequence != known || known == nil {
            image.state = try readState(image)
        }
        return image
    }

    private func readControlKeys(into image: inout EtcdImage) throws(DatabaseError) {
        for prefix in [layout.alive, layout.controller, layout.lease, layout.part] {
            try pages(prefix, image.revision) { (record) throws(DatabaseError) in
                switch layout.place(of: record.key) {
                case .alive(let id): image.alive.insert(id)
                case .lease(let id): image.leases[id] = try EtcdLease(record.value)
                case .controller:
                    if let entry = try? EtcdControllerEntry(record.value) {
                        image.controllers.append(entry)
                    }
                case .part(let writer, let sequence, let index):
                    let at = image.parts.firstIndex {
                        $0.writer == writer && $0.sequence == sequence
                    }
                    if let at {
                        image.parts[at].parts[index] = record.value
                    } else {
                        image.parts.append(
                            EtcdMirror.PartSet(
                                writer: writer, sequence: sequence,
                                parts: [index: record.value]))
                    }
                default: break
                }
            }
        }
        image.controllers.sort { $0.name < $1.name }
    }

    private func readState(_ image: EtcdImage) throws(DatabaseError) -> RevisionedState {
        var records: [MetadataRecord] = []
        try pages(layout.data, image.revision) { (record) throws(DatabaseError) in
            let key = Bytes(record.key[layout.data.count...])
            records.append(try EtcdValue.decode(record.value, key: key))
        }
        let leases = image.leases.sorted { $0.key < $1.key }.map { ($0.key, $0.value.ttl) }
        func state(_ revision: Revision) -> RevisionedState {
            RevisionedState(
                revision: revision, records: records, leases: leases,
                leaseHighest: image.head.leaseHighest, now: .origin)
        }
        guard let staged = image.head.staged else { return state(image.head.revision) }
        // Some parts of the newest mutation are still only staged, so they are applied here.
        var changes: [MetadataChange] = []
        let set = image.parts.first {
            $0.writer == image.head.writer && $0.sequence == image.head.sequence
        }
        for index in Int(staged.next)..<max(Int(staged.next), Int(staged.count)) {
            guard let bytes = set?.parts[index] else {
                throw DatabaseError(
                    .storageFailed,
                    "incomplete metadata in etcd: part \(index) of mutation \(image.head.sequence) is missing"
                )
            }
            changes += try EtcdPart.decode(bytes)
        }
        var whole = state(Revision(image.head.revision.rawValue - 1))
        whole.apply(.changes(changes), now: .origin)
        // The mutation's event would hold only the parts applied here, so it is dropped from the history.
        whole.compact(below: image.head.revision.next())
        return whole
    }

    /// The records whose keys begin with one of `prefixes`, at one etcd revision.
    func records(under prefixes: [Bytes]) throws(DatabaseError) -> [MetadataRecord] {
        let head: EtcdTransactionResponse = try call(
            EtcdPath.transaction,
            EtcdRequest.transaction(EtcdTransaction(success: [.get(key: layout.head)])))
        let now = head.header.revision
        var records: [MetadataRecord] = []
        for prefix in prefixes {
            try pages(layout.data(prefix), now) { (record) throws(DatabaseError) in
                let key = Bytes(record.key[layout.data.count...])
                records.append(try EtcdValue.decode(record.value, key: key))
            }
        }
        return records
    }

    private func pages(
        _ prefix: Bytes, _ revision: UInt64,
        _ body: (EtcdRecord) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        var window = EtcdWindow(prefix: prefix)
        var limit = 32
        while let (from, end) = window.range {
            let page: EtcdRangeResponse = try call(
                EtcdPath.range,
                EtcdRequest.range(from: from, end: end, limit: limit, revision: revision))
            var bytes = 1
            for record in page.records {
                bytes += record.key.count + record.value.count
                try body(record)
            }
            window.advance(page.records.map(\.key), hasMore: page.hasMore, limit: limit)
            guard !page.records.isEmpty else { continue }
            let fitting = limit * Self.pageBytesWanted / bytes
            limit = max(8, min(Self.pageRecordsMax, min(fitting, limit * 16)))
        }
    }
}

/// Chooses the key range (the window) for each page of a prefix scan in etcd. Etcd 3.4 and 3.5 scan the index of the
/// whole requested range for each page, which is quadratic. Each window therefore covers only about as many keys as a
/// page holds, judging by their density so far.
struct EtcdWindow {
    private let prefix: Bytes
    private let end: Bytes
    private var from: Bytes
    /// The width of the next key range, where a key's position is its first 16 bytes after the prefix, read as a
    /// number. Nil if the range extends to the end of the prefix.
    private var width: UInt128?
    private var isDone = false

    init(prefix: Bytes) {
        self.prefix = prefix
        end = EtcdRequest.end(of: prefix)
        from = prefix
    }

    /// The key range of the next request, or nil if all keys have been read.
    var range: (from: Bytes, end: Bytes)? { isDone ? nil : (from, windowEnd ?? end) }

    /// The end of the window, or nil if it reaches the end of the range.
    private var windowEnd: Bytes? {
        guard let width else { return nil }
        let (sum, overflows) = number(of: from).addingReportingOverflow(width)
        return overflows ? nil : prefix + withUnsafeBytes(of: sum.bigEndian) { Bytes($0) }
    }

    /// Moves on to the next key range after a page that returned `keys`, and adapts the range's width to their density.
    /// `limit` is the page's record limit, and `hasMore` means that it was reached before the end of the range.
    mutating func advance(_ keys: [Bytes], hasMore: Bool, limit: Int) {
        if hasMore, let first = keys.first, let last = keys.last {
            // The next window is as wide as this page was.
            width = max(1, number(of: last) - number(of: first))
            from = last + [0]
        } else if let next = windowEnd {
            from = next
            // The page was less than half full, so the next window is wider.
            if keys.count * 2 < limit, let width {
                let (wider, overflows) = width.multipliedReportingOverflow(by: 16)
                self.width = overflows ? nil : wider
            }
        } else {
            isDone = true
        }
    }

    private func number(of key: Bytes) -> UInt128 {
        var number: UInt128 = 0
        for index in 0..<16 {
            let offset = prefix.count + index
            number = number << 8 | UInt128(offset < key.count ? key[offset] : 0)
        }
        return number
    }
}
