// Reads backup objects completely, and records which of them are unusable.

import BackupCore
import KVBase
import NodeCore
import ObjectStore
import Synchronization

struct ObjectChecks {
    /// How many large objects (pages and compacted changes, up to 32 MiB each) are read into memory at once.
    /// `smallAtOnce` applies to the other kinds, which mostly have a few KiB.
    private static let largeAtOnce = 4
    private static let smallAtOnce = 16

    private let archive: DataArchive
    private var seen: Set<String> = []
    private(set) var intact = 0
    private(set) var bytes: UInt64 = 0
    /// By name, why an existing object cannot be used.
    private(set) var problems: [String: String] = [:]
    /// The objects in `problems`, and those that were deleted after they were listed.
    private(set) var unusable: Set<String> = []

    init(_ archive: DataArchive) { self.archive = archive }

    /// Reads and checks the objects `names`, except those checked before, and records the unusable ones in `unusable`
    /// and `problems`. Throws only if the store itself fails or `progress` cancels.
    mutating func read(
        _ names: [String], _ progress: (_ done: Int, _ total: Int) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        let ids = names.filter { !seen.contains($0) }.compactMap { ObjectID($0) }
        let (archive, total) = (archive, seen.count + ids.count)
        try progress(seen.count, total)
        for isLarge in [false, true] {
            try archive.store.pool.forEach(
                ids.filter { ($0.kind == .page || $0.kind == .part) == isLarge },
                atOnce: isLarge ? Self.largeAtOnce : Self.smallAtOnce
            ) { (id) throws(DatabaseError) in
                try Self.check(id.name, in: archive)
            } consume: { (id, result) throws(DatabaseError) in
                try record(result, of: id.name)
                try progress(seen.count, total)
            }
        }
    }

    private mutating func record(_ result: Result<UInt64, DatabaseError>, of name: String)
        throws(DatabaseError)
    {
        seen.insert(name)
        switch result {
        case .success(let count):
            intact += 1
            bytes += count
            // An operator may have replaced a damaged object with a good copy.
            archive.memory.withLock { _ = $0.damaged.remove(name) }
        case .failure(let error):
            unusable.insert(name)
            guard try archive.store.list(prefix: name).contains(name) else { return }
            guard error.code == .storageFailed || error.code == .refused else { throw error }
            problems[name] = error.message
        }
    }

    /// Reads and checks a whole object, and returns its size.
    private static func check(_ name: String, in archive: DataArchive) throws(DatabaseError)
        -> UInt64
    {
        func attempt() throws(DatabaseError) -> UInt64 {
            let bytes = try archive.store.get(name)
            let object = try StoredObject(name, archive.encryption) { (part) in
                Bytes(bytes[part.range(in: bytes.count)])
            }
            guard object.bytes == UInt64(bytes.count), object.hasValidMagic(bytes) else {
                throw StoredObject.damaged(name, "the object's header is invalid")
            }
            try verifyRows(of: object)
            return object.bytes
        }
        return try archive.recordingDamage(name) { () throws(DatabaseError) in
            try retryingDamage(attempt)
        }
    }

    private static func verifyRows(of object: StoredObject) throws(DatabaseError) {
        var rows = RowCursor(object, fetchBytes: 4 << 20)
        var last: RecordChange?
        var count: UInt64 = 0
        var digest = RecordDigest()
        while let row = try rows.next() {
            if let last, !last.precedes(row) {
                throw StoredObject.damaged(object.id.name, "the object's rows are not in order")
            }
            row.key.withUnsafeBytes { key in
                (row.record ?? []).withUnsafeBytes { digest.add(key, row.sequencer, $0) }
            }
            last = row
            count += 1
        }
        let expected: UInt64
        switch object.id.kind {
        case .page:
            let header = try DataArchive.page(object).header
            guard header.digest == digest.value else {
                throw StoredObject.damaged(
                    object.id.name, "the digest of its records does not match")
            }
            expected = header.records
        case .changes:
            expected = try object.describe(as: ChangeSet.self).parts.reduce(0) { $0 + $1.changes }
        case .fold:
            _ = try object.describe(as: ChangeSet.self)
            expected = 0
        case .part: expected = count
        case .catalogue:
            _ = try object.describe(as: Archive.self)
            expected = 0
        }
        guard count == expected else {
            throw StoredObject.damaged(
                object.id.name, "the object has \(count) rows, expected \(expected)")
        }
    }
}
