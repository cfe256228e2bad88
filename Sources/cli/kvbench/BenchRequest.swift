// What one request is about.

import KVBase

enum BenchOperation {
    case read
    case write
    /// Writes a new record.
    case insert
    /// Reads sorted records from a key on.
    case list
    /// Reads a record, and writes it once the reply has arrived.
    case modify

    var isChange: Bool { self != .read && self != .list }
}

struct BenchRequest {
    var operation = BenchOperation.read
    var key: UInt64 = 0
    /// The request's keys after the first, if `--batch` is above 1.
    var otherKeys: [UInt64] = []
    /// When the request was due or, without a target rate, when it was sent.
    var askedAt = Instant.origin
    /// Whether the request's current command is a write. For `modify`, it is false during the read and true during the
    /// write.
    var isWriting = false

    func forEachKey(_ body: (UInt64) -> Void) {
        body(key)
        for key in otherKeys { body(key) }
    }
}
