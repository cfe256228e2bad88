import BackupCore
import KVBase
import ObjectStore
import ReplicationCore
import Synchronization
import Testing

@testable import DataBackup

@Suite struct DataArchiveTests {
    /// Pages and changes in turn, of some keys or all.
    private func filled(seed: UInt64, keys: ArchiveKeys = .none) throws -> Bench {
        var bench = Bench(seed: seed, keys: keys)
        for round in 0..<12 {
            bench.write(120)
            try bench.storeChanges()
            if round % 4 == 1 { try bench.storePage() }
            if round % 4 == 3 {
                try bench.storePage(KeyRange(start: Bytes("key-2".utf8), end: nil))
            }
        }
        return bench
    }

    @Test(arguments: [nil, Bench.key])
    func anyMomentIsReadAsItWas(key: String?) throws {
        var bench = try filled(
            seed: 1,
            keys: try key.map { (key) throws(DatabaseError) in try ArchiveKeys(text: key) } ?? .none
        )
        let known = try bench.archive.load()
        #expect(known.pages.count == 6 && known.sets.count == 12 && known.unusable == [])
        let last = bench.index
        let part = KeyRange(start: Bytes("key-15".utf8), end: Bytes("key-27".utf8))
        for _ in 0..<25 {
            let time = 1 + bench.random.below(last)
            #expect(try bench.restored(known, at: time) == bench.records(at: time))
            #expect(
                try bench.restored(known, at: time, in: part)
                    == bench.records(at: time, in: part))
        }
    }

    @Test func littleMemoryIsEnough() throws {
        let bench = try filled(seed: 2)
        let plan = try Coverage(bench.archive.load()).plan(Bench.table, at: Bench.at(700))
        var reader = StateReader(bench.archive, plan, changesBytesMax: 3_000)
        var records: [RecordChange] = []
        while case let more = try reader.next(500), !more.isEmpty { records += more }
        #expect(records == bench.records(at: 700))
    }

    @Test func aCatalogueMakesTheNextLookQuick() throws {
        var bench = try filled(seed: 3)
        var known = try bench.archive.load()
        known.kept = [PinnedRecoveryPoint(recoveryPoint: Bench.at(5), note: "first")]
        try bench.archive.store(catalogue: known)
        bench.write(50)
        let newest = try bench.storeChanges()
        var looks = 0
        let again = try bench.archive.load { _, total in looks = total }
        #expect(looks == 1)
        #expect(again.kept == known.kept)
        #expect(again.sets.last?.name == newest && again.sets.count == 13)
        #expect(
            Set(try bench.archive.pages(of: [Bench.table]).map(\.name))
                == Set(again.pages.map(\.name)))
        #expect(try bench.archive.pages(of: [TableID(99)]) == [])
        for _ in 0..<5 { try bench.archive.store(catalogue: again) }
        #expect(bench.store.names("m").count == 3)
    }

    @Test func foldedChangesGiveTheSameStates() throws {
        var bench = Bench(seed: 4)
        for _ in 0..<40 {
            bench.write(20)
            try bench.storeChanges()
        }
        try bench.storePage()
        var known = try bench.archive.load()
        #expect(try bench.archive.foldStep(&known, before: Bench.at(bench.index)))
        #expect(try !bench.archive.foldStep(&known, before: Bench.at(bench.index)))
        let refused = try bench.archive.deleteSurplus(&known, before: .zero)
        #expect(refused == 0 && bench.store.names("c") == [])
        for known in [known, try bench.archive.load()] {
            #expect(known.unusable == [])
            for time in [2, 99, 100, 500, bench.index] {
                #expect(try bench.restored(known, at: time) == bench.records(at: time))
            }
        }
        #expect(try bench.archive.verify { _, _ in }.findings.isEmpty)
    }

    @Test func whatIsTooOldGoesUnlessTheStoreKeepsIt() throws {
        let bench = try filled(seed: 5)
        var known = try bench.archive.load()
        bench.store.isLocked.withLock { $0 = true }
        let horizon = bench.index - 10
        let refused = try bench.archive.deleteSurplus(&known, before: Bench.at(horizon))
        #expect(refused > 0)
        bench.store.isLocked.withLock { $0 = false }
        #expect(try bench.archive.deleteSurplus(&known, before: Bench.at(horizon)) == 0)
        #expect(known.sets.count < 12 && known.pages.count < 6)
        for time in [horizon, bench.index] {
            #expect(try bench.restored(known, at: time) == bench.records(at: time))
        }
        #expect(throws: CoverageGap.self) {
            try Coverage(known).plan(Bench.table, at: Bench.at(100))
        }
    }

    // MARK: Damage

    @Test func aDamagedObjectIsFoundAndPassedBy() throws {
        let bench = try filled(seed: 6)
        let known = try bench.archive.load()
        let time = bench.index
        let page = try #require(
            try Coverage(known).plan(Bench.table, at: Bench.at(time)).pieces.last?.page)
        bench.store.damage(page.name)
        #expect(throws: DatabaseError.self) { try bench.restored(known, at: time) }
        // The next look knows it, and goes from an older page.
        let again = try bench.archive.load()
        #expect(again.unusable == [page.name])
        #expect(try bench.restored(again, at: time) == bench.records(at: time))
        #expect(try bench.archive.verify { _, _ in }.findings.map(\.name) == [page.name])
        // Once somebody has put it back it is as good as any.
        bench.store.damage(page.name)
        #expect(try bench.archive.verify { _, _ in }.findings.isEmpty)
        #expect(try bench.archive.load().unusable.isEmpty)
    }

    @Test func aMissingObjectIsNamed() throws {
        let bench = try filled(seed: 7)
        let known = try bench.archive.load()
        try bench.archive.store(catalogue: known)
        let first = known.sets.first { $0.runs.contains { $0.before.index == .none } }
        let name = try #require(first?.name)
        try bench.store.delete(name)
        #expect(try bench.archive.verify { _, _ in }.findings.map(\.name) == [name])
        let again = try bench.archive.load()
        do throws(CoverageGap) {
            _ = try Coverage(again).plan(Bench.table, at: Bench.at(100))
            Issue.record("the first changes are missing")
        } catch {
            #expect(error.reason == .unusable([name]))
            #expect(error.message.contains(name))
        }
    }

    @Test func everyBitIsUnderAChecksum() throws {
        var bench = Bench(seed: 8, keys: try ArchiveKeys(text: Bench.key))
        bench.write(3)
        let name = try bench.storeChanges()
        let whole = try bench.store.get(name)
        for index in whole.indices {
            var damaged = whole
            damaged[index] ^= UInt8(1 << (index % 8))
            try bench.store.put(name, damaged)
            #expect(
                try bench.archive.verify { _, _ in }.findings.map(\.name) == [name], "byte \(index)"
            )
        }
        for count in [0, 7, whole.count / 2, whole.count - 1] {
            try bench.store.put(name, Bytes(whole[..<count]))
            #expect(try bench.archive.verify { _, _ in }.findings.count == 1, "\(count) bytes")
        }
    }

    @Test func anotherNameIsFound() throws {
        var bench = Bench(seed: 9)
        bench.write(3)
        let name = try bench.storeChanges()
        let other = String(name.dropLast()) + (name.hasSuffix("0") ? "1" : "0")
        try bench.store.put(other, try bench.store.get(name))
        let findings = try bench.archive.verify { _, _ in }.findings
        #expect(findings.map(\.name) == [other])
        #expect(findings[0].problem.contains("renamed"))
    }

    // MARK: Keys

    @Test func olderKeysOpenWhatTheyEncrypted() throws {
        var bench = Bench(seed: 10, keys: try ArchiveKeys(text: Bench.key))
        bench.write(30)
        let name = try bench.storeChanges()
        let new = ArchiveKeys.generate()
        let both = DataArchive(
            bench.store, keys: try ArchiveKeys(text: "# old\n\(Bench.key)\n\n\(new)\n"), cluster: 9)
        #expect(try both.changeSet(name, in: bench.store).set.parts[0].changes == 30)
        for keys in [ArchiveKeys.none, try ArchiveKeys(text: new)] {
            let other = DataArchive(bench.store, keys: keys, cluster: 9)
            do throws(DatabaseError) {
                _ = try other.load()
                Issue.record("it was opened without its key")
            } catch {
                #expect(error.code == .refused && error.message.contains(name))
            }
        }
    }

    @Test func keysAreReadStrictly() {
        for text in [
            "", "# only words", "abc", Bench.key + "0", String(Bench.key.dropLast()) + "x",
        ] {
            #expect(throws: DatabaseError.self) { try ArchiveKeys(text: text) }
        }
    }

    @Test func clustersDoNotMeet() throws {
        let bench = try filled(seed: 11)
        let other = DataArchive(bench.store, keys: .none, cluster: 10)
        #expect(try other.load() == Archive())
        #expect(try bench.archive.load().sets.count == 12)
    }
}
