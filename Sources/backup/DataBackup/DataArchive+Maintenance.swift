// Backup maintenance: folds small change objects into large ones, and deletes obsolete objects.

import BackupCore
import KVBase
import ObjectStore
import Synchronization

extension DataArchive {
    /// The approximate size in bytes of each object that a compaction (fold) writes.
    private static let partBytes = 32 << 20

    /// Runs up to `count` compactions (folds), and returns false if none is due. `deleteSurplus`
    /// later deletes their input sets.
    public func foldStep(
        _ archive: inout Archive, before horizon: Sequencer, count: Int = 1
    ) throws(DatabaseError) -> Bool {
        let folds = archive.folds(before: horizon).prefix(count)
        for sets in folds {
            do throws(DatabaseError) {
                archive.sets.append(try fold(sets, of: archive))
            } catch {
                // The next plan leaves the corrupt object out.
                guard error.fault == .damaged else { throw error }
                archive.unusable.formUnion(knownDamage)
            }
        }
        return !folds.isEmpty
    }

    /// Compacts the backup's change sets until no compaction is due, so that later readers need to fetch only a few
    /// objects. Errors are ignored, since the remaining sets can be read uncompacted.
    public func foldAll() {
        guard var known = try? load() else { return }
        var isNew = false
        while (try? foldStep(&known, before: .highest, count: .max)) == true { isNew = true }
        if isNew { try? store(catalogue: known) }
    }

    private func fold(
        _ sets: [ChangeSet], of archive: Archive
    ) throws(DatabaseError) -> ChangeSet {
        var uploads = PartUploads(self)
        let parts: [ChangePart]
        do throws(DatabaseError) {
            parts = try merge(sets, of: archive, &uploads)
        } catch {
            uploads.discard()
            throw error
        }
        let id = newID(.fold)
        let set = ChangeSet(name: id.name, folding: sets, parts: parts)
        var last = ObjectWriter(
            id, encryption, version: ObjectVersion(set.runs))
        try store.putVerified(id.name, try last.finish(set.encoded()))
        return set
    }

    private func merge(
        _ sets: [ChangeSet], of archive: Archive, _ uploads: inout PartUploads
    ) throws(DatabaseError) -> [ChangePart] {
        var parts = sets.flatMap(\.parts).filter { !archive.isUsable($0.name) }
        let readable = sets.map { $0.parts.filter { archive.isUsable($0.name) } }
        let opener = PartOpener(self, readable.flatMap { $0 })
        var merge = try ChangeMerge(readable.flatMap { PartCursor.all(opener, $0) })
        var writer: ObjectWriter?
        var table = TableID.none
        func end(
            _ writer: inout ObjectWriter?, _ uploads: inout PartUploads
        ) throws(DatabaseError) {
            guard var ended = writer else { return }
            try ended.endRows()
            parts += ended.parts
            let id = ended.id
            try uploads.add(id.name, try ended.finish([]))
            writer = nil
        }
        while let change = try merge.next() {
            if change.table != table || writer?.byteCount ?? 0 >= Self.partBytes {
                try end(&writer, &uploads)
            }
            table = change.table
            if writer == nil {
                writer = ObjectWriter(
                    newID(.part), encryption, version: ObjectVersion(rowsOf: table))
            }
            try writer?.add(change)
        }
        try end(&writer, &uploads)
        try uploads.flush()
        return parts
    }

    /// The number of consecutive deletions that the store may refuse before the rest are skipped. A bucket with object
    /// lock refuses them all.
    private static let refusalsMax = 16

    /// Deletes the objects needed neither for a pinned recovery point nor for any point from `horizon` on, and removes
    /// them from `archive`. Returns how many remain because the store refused deletions; the next call retries them.
    public func deleteSurplus(
        _ archive: inout Archive, before horizon: Sequencer
    ) throws(DatabaseError) -> Int {
        // Nodes that were killed leave half-written files behind.
        try? store.sweep()
        var surplus = Coverage(archive).surplus(before: horizon)
        // An unreadable object is deleted if it would not be needed even if it were readable.
        if !archive.unusable.isEmpty {
            var whole = archive
            whole.unusable = []
            surplus += Coverage(whole).surplus(before: horizon).filter(archive.unusable.contains)
        }
        surplus += try strays(archive)
        var gone: Set<String> = []
        defer { archive.forget(gone) }
        try delete(surplus, of: archive, noting: &gone)
        return surplus.count - gone.count
    }

    /// Deletes the objects `names` from the store, and adds each deleted name to `gone`, even if it then throws for
    /// another object. The caller must remove those from the catalogue, which would otherwise report them as missing.
    private func delete(_ names: [String], of archive: Archive, noting gone: inout Set<String>)
        throws(DatabaseError)
    {
        let isStopped = Atomic(false)
        var refusals = 0
        var failure: DatabaseError?
        // Parts go last, so that neither a crash nor a refusal leaves a fold without its parts.
        let phases = Dictionary(grouping: names) { ObjectID($0)?.kind == .part }
        for isParts in [false, true] {
            var phase = phases[isParts] ?? []
            if isParts {
                let left = Set(phases[false] ?? []).subtracting(gone)
                let held = Set(
                    archive.sets.filter { left.contains($0.name) }.flatMap(\.parts).map(\.name))
                phase.removeAll(where: held.contains)
            }
            try store.pool.forEach(phase) { (name) throws(DatabaseError) -> Bool in
                guard !isStopped.load(ordering: .relaxed) else { return false }
                try self.store.delete(name)
                return true
            } consume: { name, result in
                switch result {
                case .success(false): break
                case .success(true):
                    gone.insert(name)
                    refusals = 0
                case .failure(let error):
                    refusals += 1
                    if error.code != .refused { failure = failure ?? error }
                    if failure != nil || refusals >= Self.refusalsMax {
                        isStopped.store(true, ordering: .relaxed)
                    }
                }
            }
        }
        if let failure { throw failure }
    }

    /// Returns the names of the objects that unfinished compactions wrote over a day ago and that nothing refers to.
    private func strays(_ archive: Archive) throws(DatabaseError) -> [String] {
        let listed = try listing()
        let known = archive.names
        // One clock that was ahead once must not make all of them old.
        let newest = min(listed.last?.time ?? 0, clock())
        return listed.filter {
            $0.kind == .part && $0.time + Self.foldTimeMax < newest && !known.contains($0.name)
        }.map(\.name)
    }

    /// The age at which a part without a description counts as abandoned: a day in milliseconds,
    /// which is longer than any compaction takes.
    private static let foldTimeMax: UInt64 = 86_400_000
}
