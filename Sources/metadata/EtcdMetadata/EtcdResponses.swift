import KVBase

/// A decoded response from etcd, or one line of a stream: the expected message, or an error, which can arrive despite
/// HTTP status 200.
enum EtcdReply<Message: EtcdMessage>: EtcdMessage {
    case message(Message)
    case failure(EtcdStatus)

    init(_ json: EtcdJSON) throws {
        self = try (try? EtcdStatus(json)).map { .failure($0) } ?? .message(Message(json))
    }
}

/// A response whose content is not needed.
struct EtcdAcknowledgement: EtcdMessage {
    init(_ json: EtcdJSON) {}
}

struct EtcdLogin: EtcdMessage {
    var token: String

    init(_ json: EtcdJSON) { token = json.string("token") ?? "" }
}

struct EtcdLeaseResponse: EtcdMessage {
    /// The longest lease that etcd grants (see its lease/lessor.go).
    private static let secondsMax: UInt64 = 9_000_000_000

    var id: UInt64?
    var seconds: UInt64?

    init(_ json: EtcdJSON) {
        id = json.unsigned("ID")
        seconds = json.unsigned("TTL").map { min($0, Self.secondsMax) }
    }
}

struct EtcdKeepAliveResponse: EtcdMessage {
    /// The lease's remaining time, which is zero if it has expired.
    var seconds: UInt64

    init(_ json: EtcdJSON) throws {
        seconds = EtcdLeaseResponse(try json.required("result")).seconds ?? 0
    }
}

struct EtcdHeader: Hashable, Sendable {
    var cluster: UInt64
    /// The current revision of the whole etcd keyspace, which also advances when other applications write.
    var revision: UInt64

    init(_ json: EtcdJSON) throws {
        let header = try json.required("header")
        guard let cluster = header.unsigned("cluster_id") else {
            throw EtcdJSON.invalid("cluster_id is missing")
        }
        self.cluster = cluster
        revision = try header.number("revision")
    }
}

struct EtcdRecord: Hashable, Sendable {
    var key: Bytes
    var value: Bytes
    var createRevision: UInt64
    /// The etcd revision of the key's last change, or of its deletion in a delete event.
    var modRevision: UInt64
    var lease: UInt64

    init(_ json: EtcdJSON) throws {
        key = try json.bytes("key")
        value = try json.bytes("value")
        modRevision = try json.number("mod_revision")
        createRevision = try json.number("create_revision")
        lease = try json.number("lease")
        guard modRevision > 0 else { throw EtcdJSON.invalid("mod_revision is missing") }
    }
}

struct EtcdTransactionResponse: EtcdMessage, Sendable {
    var header: EtcdHeader
    var succeeded: Bool
    /// The records returned by each operation of the transaction, in order. A write's list is empty.
    var records: [[EtcdRecord]]

    init(_ json: EtcdJSON) throws {
        header = try EtcdHeader(json)
        succeeded = json.isTrue("succeeded")
        records = try json.list("responses") {
            try $0.object("response_range")?.list("kvs", EtcdRecord.init) ?? []
        }
    }
}

struct EtcdRangeResponse: EtcdMessage, Sendable {
    var header: EtcdHeader
    var records: [EtcdRecord]
    var hasMore: Bool

    init(_ json: EtcdJSON) throws {
        header = try EtcdHeader(json)
        records = try json.list("kvs", EtcdRecord.init)
        hasMore = json.isTrue("more")
    }
}

struct EtcdEvent: Hashable, Sendable {
    var isDeletion: Bool
    var record: EtcdRecord
}

/// One message of an etcd watch stream.
enum EtcdWatchMessage: EtcdMessage, Sendable {
    case created(EtcdHeader)
    /// The events of whole revisions, in order.
    case events(EtcdHeader, [EtcdEvent])
    /// The requested revision has been compacted. The watch is over.
    case compacted(oldest: UInt64)
    /// The watch was cancelled by etcd, for the given reason.
    case ended(String)

    init(_ json: EtcdJSON) throws {
        let result = try json.required("result")
        if result.isTrue("canceled") {
            let oldest = try result.number("compact_revision")
            if oldest > 0 {
                self = .compacted(oldest: oldest)
            } else {
                self = .ended(result.string("cancel_reason") ?? "cancelled")
            }
        } else if result.isTrue("created") {
            self = .created(try EtcdHeader(result))
        } else {
            let events = try result.list("events") {
                EtcdEvent(
                    isDeletion: $0.string("type") == "DELETE",
                    record: try EtcdRecord($0.required("kv")))
            }
            self = .events(try EtcdHeader(result), events)
        }
    }
}
