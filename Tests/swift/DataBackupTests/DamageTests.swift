// Damages each object of a small backup in each way, and restores what is left.

import BackupCore
import DataBackup
import KVBase
import ObjectStore
import ShardCore
import Synchronization
import Testing

/// Has every kind of object, with changes from before and after its last catalog.
private struct SmallBackup {
    var bench: Bench
    let keys: ArchiveKeys
    let objects: [String: Bytes]
    /// The only object whose absence leaves no trace.
    let newest: String

    init(seed: UInt64, hasPages: Bool) throws {
        keys = hasPages ? try ArchiveKeys(text: Bench.key) : .none
        var bench = Bench(seed: seed, keys: keys)
        func write(objects: Int) throws {
            for _ in 0..<objects {
                bench.write(3, keys: 40)
                try bench.storeChanges()
            }
        }
        try write(objects: 32)
        var known = try bench.archive.load()
        let table = Table(
            id: Bench.table, name: "t", partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
        _ = known.recordTables([table], at: Bench.at(1))
        try bench.archive.store(catalogue: known)
        _ = try bench.archive.foldStep(&known, before: .highest)
        _ = try bench.archive.deleteSurplus(&known, before: .zero)
        try bench.archive.store(catalogue: known)
        try write(objects: 2)
        if hasPages { try bench.storePage(KeyRange(start: [], end: Bytes("key-2".utf8))) }
        try write(objects: 2)
        try bench.archive.store(catalogue: try bench.archive.load())
        try write(objects: 2)
        if hasPages { try bench.storePage(KeyRange(start: Bytes("key-2".utf8), end: nil)) }
        try write(objects: 3)
        self.bench = bench
        objects = bench.store.objects.withLock { $0 }
        newest = try #require(bench.store.names("c").last)
    }

    /// Without any memory of earlier reads, as in a new cluster.
    func open(_ objects: [String: Bytes]) -> DataArchive {
        let store = MemoryStore()
        store.objects.withLock { $0 = objects }
        return DataBackupDestination(readOnly: store, keys: keys).archive(of: 9)
    }

    /// Checks every claim of the assessment against what was written. Returns `isComplete`.
    func check(_ left: [String: Bytes], _ label: Comment, mayEndEarly: Bool = false) throws -> Bool
    {
        let archive = open(left)
        let assessment = try archive.assess(at: nil) { _, _ in }
        let verified = try open(left).verify(
            select: { _ in .cluster(hasMetadata: false) }, { _, _ in })
        #expect(verified.assessment.isComplete == assessment.isComplete, label)
        #expect(verified.assessment.latestRestorable == assessment.latestRestorable, label)
        let damaged = left.keys.filter { left[$0] != objects[$0] }
        #expect(Set(verified.findings.map(\.name)).isSuperset(of: damaged), label)

        func restore(at recoveryPoint: Sequencer?, skipsGaps: Bool = false) throws -> [RecordChange]
        {
            let coverage = Coverage(assessment.archive, skipsGaps: skipsGaps)
            var reader = StateReader(archive, try coverage.plan(Bench.table, at: recoveryPoint))
            return try reader.next(1 << 20)
        }
        if let latest = assessment.latestRestorable {
            #expect(try restore(at: latest) == bench.records(at: latest.time), label)
        }
        if assessment.isComplete {
            let point = try #require(assessment.tables.first?.recoveryPoint, label)
            #expect(assessment.tables.map(\.table.name) == ["t"], label)
            #expect(point.time == bench.index || mayEndEarly, label)
            #expect(try restore(at: nil) == bench.records(at: point.time), label)
        }
        if let table = assessment.tables.first, let missing = table.missing {
            #expect(Set(table.objects).isSuperset(of: damaged), label)
            let promised = bench.records(at: bench.index).filter { !missing.contains($0.sequencer) }
            let salvaged = try restore(at: nil, skipsGaps: true)
            #expect(promised.allSatisfy { salvaged.contains($0) }, label)
        }
        return assessment.isComplete
    }
}

@Suite struct DamageTests {
    @Test(arguments: [1, 2] as [UInt64])
    func eachRestoreIsExactOrSaysWhatIsMissing(seed: UInt64) throws {
        let backup = try SmallBackup(seed: seed, hasPages: seed.isMultiple(of: 2))
        var random = SeededRandom(seed: seed)
        #expect(try backup.check(backup.objects, "intact"))
        var outcomes: Set<Bool> = []
        for (name, bytes) in backup.objects.sorted(by: { $0.key < $1.key }) {
            let anywhere = Int(random.below(UInt64(bytes.count)))
            // In the magic number, the first block, the trailer, or anywhere.
            let offsets = [0, 12, bytes.count - 20, anywhere]
            var flipped = bytes
            flipped[offsets[Int(random.below(4))]] ^= 1 << UInt8(random.below(8))
            let versions: [Bytes?] = [nil, Bytes(bytes.prefix(anywhere)), flipped]
            for (number, version) in versions.enumerated() {
                var left = backup.objects
                left[name] = version
                outcomes.insert(
                    try backup.check(
                        left, "damage \(number) of \(name)",
                        mayEndEarly: version == nil && name == backup.newest))
            }
            _ = try backup.check(backup.objects.filter { $0.key < name }, "listing cut at \(name)")
        }
        #expect(outcomes == [true, false])
    }

    @Test func skippingAGapRestoresTheLaterChanges() throws {
        let backup = try SmallBackup(seed: 5, hasPages: false)
        var left = backup.objects
        left[backup.bench.store.names("c")[4]] = nil
        let table = try #require(try backup.open(left).assess(at: nil) { _, _ in }.tables.first)
        // Entries 110 to 112 are lost, and the next object ends with 115.
        #expect(table.missing == Bench.at(109)...Bench.at(115))
        #expect(try !backup.check(left, "one object missing"))
    }

    @Test func verificationReportsATableThatNothingNames() throws {
        var bench = Bench(seed: 7)
        try bench.archive.store(catalogue: Archive())
        bench.write(5)
        try bench.storeChanges()
        let alone = try bench.archive.verifyOffline(nil, now: 0) { _, _ in }
        #expect(alone.problems.map(\.name) == ["recovered-3"])
        let table = Table(
            id: Bench.table, name: "t", partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
        let metadata = MetadataTables([table], nextID: TableID(4), asOf: Bench.at(2))
        #expect(try bench.archive.verifyOffline(metadata, now: 0) { _, _ in }.problems.isEmpty)
    }

    @Test func aReadOnlyBackupRefusesWrites() throws {
        let backup = try SmallBackup(seed: 6, hasPages: false)
        let archive = backup.open(backup.objects)
        let known = try archive.load()
        #expect(throws: DatabaseError.self) { try archive.store(catalogue: known) }
        #expect(throws: DatabaseError.self) { try archive.store.delete(backup.newest) }
        #expect(try archive.store.list() == backup.objects.keys.sorted())
    }
}
