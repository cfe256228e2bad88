// What one request is about.

import KVBase

enum BenchOperation {
    case read
    case write
    /// Writes a record that is not there yet.
    case insert
    /// Reads sorted records from a key on.
    case list
    /// Reads a record, and writes it once the answer is there.
    case modify

    var isChange: Bool { self != .read && self != .list }
}

struct BenchRequest {
    var operation = BenchOperation.read
    var key: UInt64 = 0
    /// What --batch adds.
    var otherKeys: [UInt64] = []
    /// When it was due, or handed to the socket if nothing says when requests are due.
    var askedAt = Instant.origin
    /// Whether its command that is under way changes something: not so in the first half of `modify`.
    var isWriting = false

    func forEachKey(_ body: (UInt64) -> Void) {
        body(key)
        for key in otherKeys { body(key) }
    }
}
