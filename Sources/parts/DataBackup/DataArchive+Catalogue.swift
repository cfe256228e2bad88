// What the backup holds: from the newest catalogue, and from what later objects say of themselves.

import BackupCore
import KVBase
import ObjectStore
import Synchronization

extension DataArchive {
    /// Catalogues that are there at a time, in case that the newest is damaged.
    private static let cataloguesMax = 3

    /// Everything that is there, with what is missing or damaged. `progress`: objects that were looked at, of how many.
    public func load(
        progress: (_ done: Int, _ total: Int) -> Void = { _, _ in }
    ) throws(DatabaseError) -> Archive {
        let listed = try listing()
        var (archive, damaged) = try newestCatalogue(in: listed)
        let known = archive.names
        // Parts of folds are named by their folds.
        let unknown = listed.filter { [.changes, .page, .fold].contains($0.kind) }
            .filter { !known.contains($0.name) }
        for (number, id) in unknown.enumerated() {
            progress(number, unknown.count)
            do throws(DatabaseError) {
                try add(id, to: &archive)
            } catch {
                guard error.code == .storageFailed else { throw error }
                if error.fault == .damaged {
                    damaged.insert(id.name)
                } else if try store.list(prefix: id.name).contains(id.name) {
                    throw error
                }
            }
        }
        progress(unknown.count, unknown.count)
        damaged.formUnion(knownDamage)
        let names = Set(listed.map(\.name))
        forget(allBut: names, known)
        archive.unusable = archive.names.subtracting(names).union(damaged.intersection(names))
        archive.noteCreations()
        return archive
    }

    /// The pages of some tables, without a look at changes.
    public func pages(of tables: Set<TableID>) throws(DatabaseError) -> [StoredPage] {
        let listed = try listing()
        var (archive, _) = try newestCatalogue(in: listed)
        let known = archive.names
        for id in listed where id.kind == .page && !known.contains(id.name) {
            do throws(DatabaseError) {
                try add(id, to: &archive)
            } catch {
                guard error.code == .storageFailed else { throw error }
            }
        }
        let names = Set(listed.map(\.name))
        return archive.pages.filter { tables.contains($0.header.table) && names.contains($0.name) }
    }

    /// Stores what is known, so that the next look is quick. Refused when another one has stored a catalogue since `archive`
    /// was loaded, or when the newest one could not be read: names and moments that are to be kept are nowhere else.
    public func store(catalogue archive: Archive) throws(DatabaseError) {
        let former = try listing().filter { $0.kind == .catalogue }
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
        var description = ByteWriter()
        archive.encode(into: &description)
        var writer = ObjectWriter(id, seal, hasStreams: archive.hasStreams)
        try storeSurely(id.name, try writer.finish(description.take()))
        memory.withLock { $0.catalogue = id.name }
        for old in former.dropLast(Self.cataloguesMax - 1) {
            // A bucket that refuses one keeps the later ones as well.
            guard (try? store.delete(old.name)) != nil else { break }
        }
    }

    /// In order of time.
    func listing() throws(DatabaseError) -> [ObjectID] {
        try store.list(prefix: ObjectID.prefix(of: seal.cluster)).compactMap { ObjectID($0) }
            .sorted { ($0.time, $0.random) < ($1.time, $1.random) }
    }

    /// Nothing where none can be read.
    private func newestCatalogue(
        in listed: [ObjectID]
    ) throws(DatabaseError) -> (Archive, damaged: Set<String>) {
        var damaged: Set<String> = []
        // What cannot be read now may be whole.
        var isPassing = false
        let newest = listed.last { $0.kind == .catalogue }?.name ?? ""
        for id in listed.reversed() where id.kind == .catalogue {
            do throws(DatabaseError) {
                var archive = try object(id.name, in: store).describe {
                    (reader) throws(DatabaseError) in try Archive(from: &reader)
                }
                archive.catalogue = isPassing ? id.name : newest
                return (archive, damaged)
            } catch {
                guard error.code == .storageFailed else { throw error }
                isPassing = isPassing || error.fault != .damaged
                damaged.insert(id.name)
            }
        }
        var archive = Archive()
        if !isPassing { archive.catalogue = newest }
        return (archive, damaged)
    }

    private func add(_ id: ObjectID, to archive: inout Archive) throws(DatabaseError) {
        let name = id.name
        let (page, set) = memory.withLock { ($0.pages[name], $0.sets[name]) }
        if let page {
            archive.pages.append(page)
        } else if let set {
            archive.sets.append(set)
        } else {
            let object = try object(name, in: store)
            if id.kind == .page {
                let page = try Self.page(object)
                memory.withLock { $0.pages[name] = page }
                archive.pages.append(page)
            } else {
                let set = try Self.changeSet(object)
                memory.withLock { $0.sets[name] = set }
                archive.sets.append(set)
            }
        }
    }

    /// What a catalogue has need not be remembered, nor what is gone.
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
