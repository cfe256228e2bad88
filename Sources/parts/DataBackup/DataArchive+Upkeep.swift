// Puts changes together, and deletes what nobody needs.

import BackupCore
import KVBase
import ObjectStore
import ShardCore

extension DataArchive {
    /// Of a part that a fold makes, about.
    private static let partBytes = 32 << 20
    /// Of one call to the store for each set that is folded: there are 64 of them.
    private static let foldFetchBytes = 1 << 20

    /// Folds some sets into one, if there are enough. False: nothing is to be done. What was folded goes with
    /// `deleteSurplus`.
    public func foldStep(
        _ archive: inout Archive, before horizon: Sequencer
    ) throws(DatabaseError) -> Bool {
        let sets = archive.foldable(before: horizon)
        guard !sets.isEmpty else { return false }
        do throws(DatabaseError) {
            archive.sets.append(try fold(sets, of: archive))
        } catch {
            // Without what is damaged it goes on.
            guard error.fault == .damaged else { throw error }
            archive.unusable.formUnion(knownDamage)
        }
        return true
    }

    /// Puts together all that can be: many readers then look into few objects. Where nothing can be stored, or something
    /// fails, the rest stays as it is and is read like that.
    public func foldAll() {
        guard var known = try? load() else { return }
        var isNew = false
        while (try? foldStep(&known, before: .highest)) == true { isNew = true }
        if isNew { try? store(catalogue: known) }
    }

    private func fold(
        _ sets: [ChangeSet], of archive: Archive
    ) throws(DatabaseError) -> ChangeSet {
        var stored: [String] = []
        let parts: [ChangePart]
        do throws(DatabaseError) {
            parts = try merge(sets, of: archive, &stored)
        } catch {
            // Nobody knows of them yet, and a place that is full needs the room.
            for name in stored { try? store.delete(name) }
            throw error
        }
        let id = newID(.fold)
        let set = ChangeSet(name: id.name, folding: sets, parts: parts)
        var last = ObjectWriter(
            id, seal, hasStreams: set.runs.contains { $0.group.isStream })
        try storeSurely(id.name, try last.finish(Self.description(of: set)))
        return set
    }

    /// `stored`: objects of the new parts.
    private func merge(
        _ sets: [ChangeSet], of archive: Archive, _ stored: inout [String]
    ) throws(DatabaseError) -> [ChangePart] {
        var parts = sets.flatMap(\.parts).filter { !archive.isUsable($0.name) }
        var merge = try ChangeMerge(
            sets.flatMap { set in
                PartCursor.all(
                    self, set.parts.filter { archive.isUsable($0.name) },
                    fetchBytes: Self.foldFetchBytes)
            })
        var writer: ObjectWriter?
        var table = TableID.none
        func end(
            _ writer: inout ObjectWriter?, _ stored: inout [String]
        ) throws(DatabaseError) {
            guard var ended = writer else { return }
            try ended.endRows()
            parts += ended.parts
            let id = ended.id
            stored.append(id.name)
            try storeSurely(id.name, try ended.finish([]))
            writer = nil
        }
        while let change = try merge.next() {
            if change.table != table || writer?.byteCount ?? 0 >= Self.partBytes {
                try end(&writer, &stored)
            }
            table = change.table
            if writer == nil {
                writer = ObjectWriter(newID(.part), seal, hasStreams: table.isStream)
            }
            try writer?.add(change)
        }
        try end(&writer, &stored)
        return parts
    }

    /// In a row, before the rest has to wait for the next call.
    private static let refusalsMax = 16

    /// Deletes what no moment from `horizon` on needs and none that is kept. Returns how many objects the store did not let
    /// go: they are tried again with the next call.
    public func deleteSurplus(
        _ archive: inout Archive, before horizon: Sequencer
    ) throws(DatabaseError) -> Int {
        // Nodes that were killed leave half-written files behind.
        try? store.sweep()
        var surplus = Coverage(archive).surplus(before: horizon)
        // What cannot be read goes when it would not be needed either if it could.
        if !archive.unusable.isEmpty {
            var whole = archive
            whole.unusable = []
            surplus += Coverage(whole).surplus(before: horizon).filter(archive.unusable.contains)
        }
        surplus += try strays(archive)
        var gone: Set<String> = []
        var refusals = 0
        for name in surplus {
            // A bucket with object lock keeps them all: to ask for each of a million would help nobody.
            guard refusals < Self.refusalsMax else { break }
            do throws(DatabaseError) {
                try store.delete(name)
                gone.insert(name)
                refusals = 0
            } catch {
                refusals += 1
                guard error.code == .refused else {
                    archive.forget(gone)
                    throw error
                }
            }
        }
        archive.forget(gone)
        return surplus.count - gone.count
    }

    /// Parts of folds that were never finished.
    private func strays(_ archive: Archive) throws(DatabaseError) -> [String] {
        let listed = try listing()
        let known = archive.names
        // One clock that was ahead once must not make all of them old.
        let newest = min(listed.last?.time ?? 0, clock())
        return listed.filter {
            $0.kind == .part && $0.time + Self.foldTimeMax < newest && !known.contains($0.name)
        }.map(\.name)
    }

    /// No fold takes so long: a day, in milliseconds.
    private static let foldTimeMax: UInt64 = 86_400_000
}
