// What etcd's JSON gateway answers. Members that are zero or empty are left out by it.

import KVBase

extension JSONTree {
    /// The member `name`, a signed number of 64 bits that is never negative: whoever counts on from
    /// it does not overflow. 0 when it is left out.
    fileprivate func number(_ name: String) throws(DatabaseError) -> UInt64 {
        guard let member = self[name] else { return 0 }
        guard let number = member.unsigned, number <= UInt64(Int64.max) else {
            throw DatabaseError(.malformed, "invalid response from etcd: \(name) is out of range")
        }
        return number
    }

    /// Of a lease: the seconds that it has. etcd grants 9,000,000,000 at most (lease/lessor.go).
    var leaseSeconds: UInt64? { self["TTL"]?.unsigned.map { min($0, 9_000_000_000) } }
}

struct EtcdHeader: Hashable, Sendable {
    /// Of the etcd cluster.
    var cluster: UInt64
    /// Of the whole store, other applications' keys included.
    var revision: UInt64

    init(_ json: JSONTree) throws(DatabaseError) {
        guard let header = json["header"], let cluster = header["cluster_id"]?.unsigned else {
            throw DatabaseError(.malformed, "etcd: the response has no header")
        }
        self.cluster = cluster
        revision = try header.number("revision")
    }
}

struct EtcdRecord: Hashable, Sendable {
    var key: Bytes
    var value: Bytes
    var createRevision: UInt64
    /// Of an event that deletes: the revision of the deletion.
    var modRevision: UInt64
    var lease: UInt64

    init(_ json: JSONTree) throws(DatabaseError) {
        func bytes(_ name: String) -> Bytes? {
            guard let member = json[name] else { return [] }
            guard case .text(let text) = member else { return nil }
            return Base64.decode(text)
        }
        guard let key = bytes("key"), let value = bytes("value"), json["mod_revision"] != nil else {
            throw DatabaseError(.malformed, "etcd: cannot decode a key in the response")
        }
        self.key = key
        self.value = value
        modRevision = try json.number("mod_revision")
        createRevision = try json.number("create_revision")
        lease = try json.number("lease")
    }

    static func list(_ json: JSONTree?) throws(DatabaseError) -> [EtcdRecord] {
        var records: [EtcdRecord] = []
        for element in json?.elements ?? [] { records.append(try EtcdRecord(element)) }
        return records
    }
}

struct EtcdTransactionAnswer: Sendable {
    var header: EtcdHeader
    var succeeded: Bool
    /// One per operation; empty for those that read nothing.
    var records: [[EtcdRecord]]

    init(_ json: JSONTree) throws(DatabaseError) {
        header = try EtcdHeader(json)
        succeeded = json["succeeded"]?.isTrue ?? false
        records = []
        for response in json["responses"]?.elements ?? [] {
            records.append(try EtcdRecord.list(response["response_range"]?["kvs"]))
        }
    }
}

struct EtcdRangeAnswer: Sendable {
    var header: EtcdHeader
    var records: [EtcdRecord]
    var hasMore: Bool

    init(_ json: JSONTree) throws(DatabaseError) {
        header = try EtcdHeader(json)
        records = try EtcdRecord.list(json["kvs"])
        hasMore = json["more"]?.isTrue ?? false
    }
}

struct EtcdEvent: Hashable, Sendable {
    var isDeletion: Bool
    var record: EtcdRecord
}

/// One line of a watch.
enum EtcdWatchMessage: Sendable {
    case created(EtcdHeader)
    /// Whole revisions, in order.
    case events(EtcdHeader, [EtcdEvent])
    /// The revision asked for is forgotten. The watch is over.
    case compacted(oldest: UInt64)
    /// The watch is over.
    case ended(String)

    init(_ json: JSONTree) throws(DatabaseError) {
        guard let result = json["result"] else {
            throw DatabaseError(
                .malformed, "invalid response from etcd: a watch message has no result")
        }
        let header = try EtcdHeader(result)
        if result["canceled"]?.isTrue == true {
            let oldest = try result.number("compact_revision")
            if oldest > 0 {
                self = .compacted(oldest: oldest)
            } else {
                self = .ended(result["cancel_reason"]?.string ?? "cancelled")
            }
        } else if result["created"]?.isTrue == true {
            self = .created(header)
        } else {
            var events: [EtcdEvent] = []
            for event in result["events"]?.elements ?? [] {
                guard let record = event["kv"] else {
                    throw DatabaseError(
                        .malformed, "invalid response from etcd: a watch event has no key")
                }
                events.append(
                    EtcdEvent(
                        isDeletion: event["type"]?.string == "DELETE",
                        record: try EtcdRecord(record)))
            }
            self = .events(header, events)
        }
    }
}
