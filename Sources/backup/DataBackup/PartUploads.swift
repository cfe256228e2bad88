// Uploads the parts of a fold. There is one for each table, so small ones go concurrently.

import KVBase
import ObjectStore

struct PartUploads {
    private static let pendingBytesMax = 8 << 20

    private let archive: DataArchive
    private var pending: [(name: String, bytes: Bytes)] = []
    private var pendingBytes = 0
    private var sent: [String] = []

    init(_ archive: DataArchive) { self.archive = archive }

    mutating func add(_ name: String, _ bytes: Bytes) throws(DatabaseError) {
        pending.append((name, bytes))
        pendingBytes += bytes.count
        if pendingBytes >= Self.pendingBytesMax { try flush() }
    }

    mutating func flush() throws(DatabaseError) {
        let (archive, objects) = (archive, pending)
        (pending, pendingBytes) = ([], 0)
        sent += objects.map(\.name)
        try archive.store.pool.forEach(objects) { (object) throws(DatabaseError) in
            try archive.store.putVerified(object.name, object.bytes)
        } consume: { (_, result) throws(DatabaseError) in
            try result.get()
        }
    }

    /// Deletes the objects that a failed compaction has uploaded, since nothing refers to them and a full destination
    /// needs the space. Errors are ignored; retention deletes any remaining objects after a day.
    func discard() {
        let store = archive.store
        try? store.pool.forEach(sent) { (name) throws(DatabaseError) in
            try store.delete(name)
        } consume: { (_, result) throws(DatabaseError) in
            try result.get()
        }
    }
}
