// Loads and stores the backup's description: the newest catalogue, plus the descriptions in later
// objects.

import BackupCore
import KVBase
import ObjectStore
import Synchronization

extension DataArchive {
    /// The number of catalogues that are kept, in case the newest is damaged.
    private static let cataloguesMax = 3

    /// Loads the description of the whole backup: the newest readable catalogue, plus the objects written since.
    /// Missing and damaged objects are listed in `Archive.unusable`. `progress` is called as the newer objects are
    /// read.
    public func load(
        progress: (_ done: Int, _ total: Int) -> Void = { _, _ in }
    ) throws(DatabaseError) -> Archive {
        let (listed, archived) = try inventory()
        var (archive, damaged) = try newestCatalogue(in: listed)
        let known = archive.names
        // Parts of folds are named by their folds.
        let unknown = listed.filter { [.changes, .page, .fold].contains($0.kind) }
            .filter { !known.contains($0.name) && !archived.contains($0.name) }
        var done = 0
        progress(0, unknown.count)
        try inspect(unknown) { (id, result) throws(DatabaseError) in
            done += 1
            progress(done, unknown.count)
            do throws(DatabaseError) {
                try result.get().add(to: &archive)
            } catch {
                guard error.code == .storageFailed else { throw error }
                if error.fault == .damaged {
                    damaged.insert(id.name)
                } else if try store.list(prefix: id.name).contains(id.name) {
                    throw error
                }
            }
        }
        damaged.formUnion(knownDamage)
        let names = Set(listed.map(\.name))
        forget(allBut: names, known)
        let described = archive.names
        archive.unusable = described.subtracting(names).union(damaged.intersection(names))
        // Old catalogues and the parts of unfinished folds are never read.
        archive.archived = archived.filter {
            [.changes, .page, .fold].contains(ObjectID($0)?.kind) || described.contains($0)
        }
        archive.unusable.formUnion(archive.archived)
        archive.recordCreations()
        return archive
    }

    /// Returns the descriptions of the pages (full copies of key ranges) of `tables`, without reading change objects.
    public func pages(of tables: Set<TableID>) throws(DatabaseError) -> [StoredPage] {
        let (listed, archived) = try inventory()
        var (archive, _) = try newestCatalogue(in: listed)
        let known = archive.names
        let readable = listed.filter { $0.kind == .page && !archived.contains($0.name) }
        try inspect(readable.filter { !known.contains($0.name) }) {
            (_, result) throws(DatabaseError) in
            do throws(DatabaseError) {
                try result.get().add(to: &archive)
            } catch {
                guard error.code == .storageFailed else { throw error }
            }
        }
        let names = Set(readable.map(\.name))
        return archive.pages.filter { tables.contains($0.header.table) && names.contains($0.name) }
    }

    /// Stores `archive` as a catalogue object, so that the next load is quick, and deletes all but the three newest
    /// catalogues. Throws if the store has a newer catalogue that `archive` does not include, because another process
    /// wrote it or it could not be read: table names and pinned recovery points exist nowhere else.
    public func store(catalogue archive: Archive) throws(DatabaseError) {
        let former = try listing(.catalogue)
        if let last = former.last?.name, last > archive.catalogue,
            last != memory.withLock({ $0.catalogue })
        {
            throw DatabaseError(
                .unavailable,
                "the backup catalogue \(last) in \(store.description) was written concurrently or cannot be read"
            )
        }
        // The newest by name is the last one that was stored, whatever the clocks say.
        let id = newID(.catalogue, after: former.last?.time ?? 0)
        var writer = ObjectWriter(id, encryption, version: ObjectVersion(archive))
        try store.putVerified(id.name, try writer.finish(archive.encoded()))
        memory.withLock { $0.catalogue = id.name }
        for old in former.dropLast(Self.cataloguesMax - 1) {
            // A bucket that refuses one deletion would refuse the later ones too.
            guard (try? store.delete(old.name)) != nil else { break }
        }
    }

    /// Lists the IDs of the cluster's backup objects of `kind`, or of all kinds for nil, oldest first.
    func listing(_ kind: ObjectID.Kind? = nil) throws(DatabaseError) -> [ObjectID] {
        let prefix = ObjectID.prefix(of: encryption.cluster) + (kind.map { "\($0.letter)-" } ?? "")
        return Self.byTime(try store.list(prefix: prefix))
    }

    private func inventory() throws(DatabaseError) -> ([ObjectID], archived: Set<String>) {
        let found = try store.inventory(prefix: ObjectID.prefix(of: encryption.cluster))
        return (Self.byTime(found.names), found.archived)
    }

    private static func byTime(_ names: [String]) -> [ObjectID] {
        names.compactMap { ObjectID($0) }.sorted { ($0.time, $0.random) < ($1.time, $1.random) }
    }

    /// Returns the newest readable catalogue, or an empty archive, and the names of newer ones that cannot be read.
    private func newestCatalogue(
        in listed: [ObjectID]
    ) throws(DatabaseError) -> (Archive, damaged: Set<String>) {
        var damaged: Set<String> = []
        // A catalogue that cannot be read now may still be intact.
        var isTransient = false
        let newest = listed.last { $0.kind == .catalogue }?.name ?? ""
        for id in listed.reversed() where id.kind == .catalogue {
            do throws(DatabaseError) {
                var archive = try object(id.name, in: store).describe(as: Archive.self)
                archive.catalogue = isTransient ? id.name : newest
                return (archive, damaged)
            } catch {
                guard error.code == .storageFailed else { throw error }
                isTransient = isTransient || error.fault != .damaged
                damaged.insert(id.name)
            }
        }
        var archive = Archive()
        if !isTransient { archive.catalogue = newest }
        return (archive, damaged)
    }

    private enum Description {
        case page(StoredPage)
        case set(ChangeSet)

        func add(to archive: inout Archive) {
            switch self {
            case .page(let page): archive.pages.append(page)
            case .set(let set): archive.sets.append(set)
            }
        }
    }

    /// Reads the descriptions of the objects `ids` concurrently, and calls `consume` with each result in the order of
    /// `ids`.
    private func inspect(
        _ ids: [ObjectID],
        _ consume: (ObjectID, Result<Description, DatabaseError>) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try store.pool.forEach(
            ids, request: { (id) throws(DatabaseError) in try self.describe(id) }, consume: consume)
    }

    private func describe(_ id: ObjectID) throws(DatabaseError) -> Description {
        let name = id.name
        if let page = memory.withLock({ $0.pages[name] }) { return .page(page) }
        if let set = memory.withLock({ $0.sets[name] }) { return .set(set) }
        let object = try object(name, in: store)
        if id.kind == .page {
            let page = try Self.page(object)
            memory.withLock { $0.pages[name] = page }
            return .page(page)
        }
        let set = try object.describe(as: ChangeSet.self)
        memory.withLock { $0.sets[name] = set }
        return .set(set)
    }

    /// Drops the cached descriptions of objects that are not in `listed` (they were deleted) or are in `known` (a
    /// catalogue describes them). Also forgets the damage of deleted objects.
    private func forget(allBut listed: Set<String>, _ known: Set<String>) {
        memory.withLock { memory in
            memory.pages = memory.pages.filter {
                listed.contains($0.key) && !known.contains($0.key)
            }
            memory.sets = memory.sets.filter { listed.contains($0.key) && !known.contains($0.key) }
            memory.damaged.formIntersection(listed)
        }
    }
}
