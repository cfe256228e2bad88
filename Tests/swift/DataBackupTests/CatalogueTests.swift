// What only the catalogue has must not get lost: names of dropped tables, and moments that are to be kept.

import BackupCore
import KVBase
import ObjectStore
import Synchronization
import Testing

@testable import DataBackup

/// Gives what another store has, but for some objects. Deletes are refused and counted.
private final class TroubledStore: ObjectStore {
    private let store: any ObjectStore
    let description = "troubled"
    /// Part of the names of what cannot be read at present.
    let unread = Mutex<String?>(nil)
    /// Part of the names of what cannot be stored.
    let untaken = Mutex<String?>(nil)
    let deletes = Mutex(0)
    let mayDelete: Bool

    init(_ store: any ObjectStore, mayDelete: Bool = true) {
        (self.store, self.mayDelete) = (store, mayDelete)
    }

    func put(_ name: String, _ bytes: Bytes, progress: (Int) -> Void) throws(DatabaseError) {
        if let part = untaken.withLock({ $0 }), name.contains(part) {
            throw DatabaseError(.storageFailed, "no space left")
        }
        try store.put(name, bytes, progress: progress)
    }

    func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes {
        if let part = unread.withLock({ $0 }), name.contains(part) {
            throw DatabaseError(.storageFailed, "stale file handle")
        }
        return try store.get(name, progress: progress)
    }

    func list() throws(DatabaseError) -> [String] { try store.list() }

    func delete(_ name: String) throws(DatabaseError) {
        deletes.withLock { $0 += 1 }
        guard mayDelete else { throw DatabaseError(.refused, "locked") }
        try store.delete(name)
    }
}

@Suite struct CatalogueTests {
    private static let kept = [
        PinnedRecoveryPoint(recoveryPoint: Bench.at(5), note: "before the release")
    ]

    /// A controller may still be at work on the backup when the next one acts.
    @Test func nobodyUndoesWhatAnotherOneStored() throws {
        let bench = Bench(seed: 1)
        let former = try bench.archive.load()
        let other = DataArchive(bench.store, keys: .none, cluster: 9)
        var known = try other.load()
        known.kept = Self.kept
        try other.store(catalogue: known)
        let error = #expect(throws: DatabaseError.self) {
            try bench.archive.store(catalogue: former)
        }
        #expect(error?.code == .unavailable)
        let again = try bench.archive.load()
        #expect(again.kept == Self.kept)
        try bench.archive.store(catalogue: again)
        try bench.archive.store(catalogue: again)
        #expect(try other.load().kept == Self.kept)
    }

    /// As a network mount has it for a while.
    @Test func aCatalogueThatCannotBeReadNowIsNotReplaced() throws {
        let bench = Bench(seed: 2)
        var known = try bench.archive.load()
        known.kept = Self.kept
        try bench.archive.store(catalogue: known)
        let store = TroubledStore(bench.store)
        let archive = DataArchive(store, keys: .none, cluster: 9)
        store.unread.withLock { $0 = "-m-" }
        let poor = try archive.load()
        #expect(poor.kept == [])
        store.unread.withLock { $0 = nil }
        #expect(throws: DatabaseError.self) { try archive.store(catalogue: poor) }
        #expect(try archive.load().kept == Self.kept)
    }

    @Test func aDamagedCatalogueIsReplaced() throws {
        let bench = Bench(seed: 3)
        var known = try bench.archive.load()
        try bench.archive.store(catalogue: known)
        known.kept = Self.kept
        try bench.archive.store(catalogue: known)
        bench.store.damage(try #require(bench.store.names("m").last))
        let archive = DataArchive(bench.store, keys: .none, cluster: 9)
        let older = try archive.load()
        #expect(older.kept == [])
        try archive.store(catalogue: older)
        #expect(bench.store.names("m").count == 3)
    }

    /// With object lock there are soon thousands of them.
    @Test func aStoreThatKeepsCataloguesIsAskedOnce() throws {
        let store = TroubledStore(Bench(seed: 4).store, mayDelete: false)
        let archive = DataArchive(store, keys: .none, cluster: 9)
        let known = try archive.load()
        for _ in 0..<6 { try archive.store(catalogue: known) }
        let deletes = store.deletes.withLock { $0 }
        #expect(deletes == 3)
    }

    /// Each attempt to put changes together would take more of what is left.
    @Test func aFoldThatFailsLeavesNothing() throws {
        var bench = Bench(seed: 5)
        for _ in 0..<40 {
            bench.write(20)
            try bench.storeChanges()
        }
        let names = try bench.store.list()
        let store = TroubledStore(bench.store)
        let archive = DataArchive(store, keys: .none, cluster: 9)
        // The part is stored and cannot be read back.
        store.unread.withLock { $0 = "-q-" }
        var known = try archive.load()
        #expect(throws: DatabaseError.self) {
            try archive.foldStep(&known, before: Bench.at(bench.index))
        }
        #expect(try bench.store.list() == names)
    }

    /// Parts of a fold that is under way are there before the fold.
    @Test func oneClockThatWasAheadMakesNothingOld() throws {
        let bench = Bench(seed: 6)
        let now = DataArchive.time.load(ordering: .relaxed)
        let part = ObjectID(.part, of: 9, at: now).name
        try bench.store.put(part, [1])
        try bench.store.put(ObjectID(.changes, of: 9, at: now + 10 * 86_400_000).name, [1])
        var known = try bench.archive.load()
        _ = try bench.archive.deleteSurplus(&known, before: .zero)
        #expect(bench.store.names("q") == [part])
    }
}
