// Reads everything that is there.

import BackupCore
import KVBase
import NodeCore
import ObjectStore
import Synchronization

public struct DataVerification: Sendable {
    public var objects = 0
    public var bytes: UInt64 = 0
    /// Objects that are missing or damaged.
    public var findings: [(name: String, problem: String)] = []
}

extension DataArchive {
    /// `goOn` is told how many objects were read, of how many, and may end it by an error.
    public func verify(
        _ goOn: (_ done: Int, _ total: Int) throws(DatabaseError) -> Void
    ) throws(DatabaseError) -> DataVerification {
        let listed = try listing()
        var result = DataVerification()
        for (number, id) in listed.enumerated() {
            try goOn(number, listed.count)
            do throws(DatabaseError) {
                result.bytes += try verify(id)
                result.objects += 1
                // It was damaged, perhaps, and somebody put it back.
                memory.withLock { _ = $0.damaged.remove(id.name) }
            } catch {
                // Nobody is told of what was deleted meanwhile.
                guard try store.list(prefix: id.name).contains(id.name) else { continue }
                // Only what was stored can be damaged: a store that does not answer says nothing about it.
                guard error.code == .storageFailed || error.code == .refused else { throw error }
                result.findings.append((id.name, error.message))
            }
        }
        let known = try load()
        for name in known.unusable.intersection(known.names).sorted()
        where !result.findings.contains(where: { $0.name == name }) {
            result.findings.append((name, "the object \(name) of the data backup is missing"))
        }
        try goOn(listed.count, listed.count)
        return result
    }

    /// Every bit of one object. Returns its bytes.
    private func verify(_ id: ObjectID) throws(DatabaseError) -> UInt64 {
        let bytes = try store.get(id.name)
        let object = try StoredObject(id.name, seal) { (part) in
            Bytes(bytes[part.range(in: bytes.count)])
        }
        return try noting(id.name) { () throws(DatabaseError) in
            guard object.bytes == UInt64(bytes.count), object.beginsRight(bytes) else {
                throw StoredObject.damaged(id.name, "the object's header is invalid")
            }
            try verifyRows(of: object)
            return object.bytes
        }
    }

    private func verifyRows(of object: StoredObject) throws(DatabaseError) {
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
            let header = try Self.page(object).header
            guard header.digest == digest.value else {
                throw StoredObject.damaged(
                    object.id.name, "the digest of its records does not match")
            }
            expected = header.records
        case .changes:
            expected = try Self.changeSet(object).parts.reduce(0) { $0 + $1.changes }
        case .fold:
            _ = try Self.changeSet(object)
            expected = 0
        case .part: expected = count
        case .catalogue:
            _ = try object.describe { (reader) throws(DatabaseError) in
                try Archive(from: &reader)
            }
            expected = 0
        }
        guard count == expected else {
            throw StoredObject.damaged(
                object.id.name, "the object has \(count) rows, expected \(expected)")
        }
    }
}
