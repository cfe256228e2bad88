// Opens the objects of a fold ahead of the merge, which would otherwise wait for each in turn.

import BackupCore
import KVBase
import ObjectStore

final class PartOpener {
    /// The number of bytes that one request to the store fetches, which is also about how much memory each open object
    /// takes.
    static let fetchBytes = 1 << 20
    /// The most objects that are opened before a compaction needs them. It equals the most input sets that a compaction
    /// can have.
    private static let aheadMax = 64

    let archive: DataArchive
    /// The objects not opened yet, roughly in the order in which the merge needs them.
    private var upcoming: ArraySlice<String>
    private var requested: Set<String> = []
    private var opened: [String: Result<StoredObject, DatabaseError>] = [:]

    init(_ archive: DataArchive, _ parts: [ChangePart]) {
        self.archive = archive
        let ordered = parts.sorted {
            $0.table == $1.table
                ? compareBytes($0.range.start, $1.range.start) < 0 : $0.table < $1.table
        }
        upcoming = ordered.map(\.name)[...]
    }

    func open(_ name: String) throws(DatabaseError) -> StoredObject {
        while true {
            if let result = opened.removeValue(forKey: name) { return try result.get() }
            try openAhead(with: name)
        }
    }

    private func openAhead(with name: String) throws(DatabaseError) {
        let (archive, pool) = (archive, archive.store.pool)
        var names = [name]
        requested.insert(name)
        while names.count < min(pool.width, Self.aheadMax - opened.count),
            let next = upcoming.popFirst()
        {
            if requested.insert(next).inserted { names.append(next) }
        }
        try pool.forEach(names) { (name) throws(DatabaseError) -> StoredObject in
            do throws(DatabaseError) {
                return try StoredObject(name, archive.encryption, tailBytes: Self.fetchBytes) {
                    (part) throws(DatabaseError) in try archive.store.get(name, part)
                }
            } catch {
                // It may have been corrupted in transit only.
                guard error.fault == .damaged else { throw error }
                return try archive.object(name, in: archive.store)
            }
        } consume: { name, result in
            opened[name] = result
        }
    }
}
