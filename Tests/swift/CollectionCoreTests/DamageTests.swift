// The check and the salvage of collections whose records are missing, outdated or arbitrary.

import KVBase
import Testing
import ValueCore

@testable import CollectionCore

private enum Sample: CaseIterable {
    case list, set, sortedSet, hash, versionedHash, stream

    /// Adds the elements with these numbers, each of which contains its name.
    func add(_ numbers: Range<Int>, to store: MemoryRecordStore) throws {
        try store.atomically {
            switch self {
            case .list:
                let list = try StoredList(key, in: store)
                for number in numbers { try list.insert(Self.name(number), at: list.count) }
                try list.save()
            case .set:
                let set = try StoredSet(key, in: store)
                for number in numbers { try set.insert(Self.name(number)) }
                try set.save()
            case .sortedSet:
                let set = try StoredSortedSet(key, in: store)
                for number in numbers {
                    try set.update(Self.name(number)) { _ in Score(integer: Int64(number)) }
                }
                try set.save()
            case .hash, .versionedHash:
                let stored = try store.value(of: key).map { try PagedHash($0, key: key, in: store) }
                let created = try PagedHash(
                    converting: nil, key: key, in: store, isVersioned: self == .versionedHash)
                var hash = try #require(stored ?? created)
                for number in numbers {
                    let deadline = Timestamp(milliseconds: 2_000_000 + UInt64(number))
                    try hash.put(
                        HashField(
                            name: Self.name(number), value: text("v"),
                            deadline: number % 3 == 0 ? deadline : .never))
                }
                try hash.save()
            case .stream:
                var stream = try StoredStream(key, in: store)
                for number in numbers {
                    try stream.append(
                        [text("f"), Self.name(number)], as: StreamID(1, UInt64(number)))
                }
                try stream.save()
            }
        }
    }

    func store(count: Int = 150) throws -> MemoryRecordStore {
        let store = MemoryRecordStore()
        try add(0..<count, to: store)
        return store
    }

    /// Long, so that few elements make a tree of three levels.
    static func name(_ number: Int) -> ByteSlice {
        ByteSlice(repeating: 120, count: 400) + text("\(number)")
    }
}

extension CollectionElement {
    fileprivate var name: ByteSlice {
        switch self {
        case .listElement(let name), .member(let name): name
        case .scoredMember(let scored): scored.member
        case .field(let field): field.name
        case .streamEntry(let entry): entry.items.last ?? []
        case .groupRecord(let record): record.group
        }
    }
}

/// The records of one collection, which a test can change freely.
private struct Records {
    var value: NewValue
    var pages: [PageID: Bytes]

    init(_ store: MemoryRecordStore) throws {
        value = try #require(store.values[key])
        pages = store.pages
    }

    /// A list whose root has these children, each with that number of elements.
    init(level: UInt8, children: [UInt32], each count: Int, pageCount: Int, allocations: Int) {
        var writer = ByteWriter()
        writer.write(UInt64(7))
        for number in [pageCount, allocations, 0, children.count * count] {
            writer.write(short: UInt64(number))
        }
        writer.write(counted: Self.branch(level: level, children: children, each: count)[...])
        value = NewValue(kind: .list, content: writer.take())
        pages = [PageID(owner: 7, number: 0): key]
    }

    static func branch(level: UInt8, children: [UInt32], each count: Int) -> Bytes {
        [level] + children.flatMap { Page.entry(key: [], child: .init(number: $0, count: count)) }
    }

    var ids: [PageID] { pages.keys.sorted { $0.number < $1.number } }

    func damage() throws -> CollectionDamage? {
        try CollectionCheck.damage(of: value, key: key) { pages[$0] }
    }

    func salvagedNames() throws -> [ByteSlice] {
        var (salvage, names) = (try CollectionSalvage(value), [ByteSlice]())
        while let found = try salvage.step(reading: { pages[$0] }) {
            names += found.map(\.element.name)
        }
        return names
    }
}

@Suite struct DamageTests {
    @Test(arguments: Sample.allCases, [1, 2, 150])
    fileprivate func anIntactCollectionPassesAndIsSalvagedWhole(sample: Sample, count: Int) throws {
        let records = try Records(sample.store(count: count))
        #expect(try records.damage() == nil)
        #expect(try Set(records.salvagedNames()) == Set((0..<count).map(Sample.name)))
    }

    @Test(arguments: Sample.allCases)
    fileprivate func everyMissingPageIsNamed(sample: Sample) throws {
        let intact = try Records(sample.store(count: 60))
        for id in intact.ids {
            var records = intact
            records.pages[id] = nil
            #expect(
                try records.damage() == (id.number == 0 ? .missingKeyPage : .missingPage(id.number))
            )
            // Either tree of a sorted set has all members.
            if sample == .sortedSet { #expect(try Set(records.salvagedNames()).count == 60) }
        }
    }

    @Test(arguments: Sample.allCases)
    fileprivate func everyOutdatedRecordIsFound(sample: Sample) throws {
        let store = try sample.store(count: 61)
        let old = try Records(store)
        try sample.add(61..<80, to: store)
        let new = try Records(store)
        let changed = old.ids.filter { new.pages[$0] != old.pages[$0] }
        #expect(!changed.isEmpty)
        for id in changed {
            var records = new
            records.pages[id] = old.pages[id]
            #expect(try records.damage() != nil, "page \(id.number)")
        }
        var records = new
        records.value = old.value
        #expect(try records.damage() != nil)
    }

    @Test func aScoreThatOnlyOneTreeHasIsFound() throws {
        let store = try Sample.sortedSet.store()
        let record = try CollectionRecord.open(.sortedSet, key: key, in: store)
        let cursor = try record.primary.seek(MemberKey.of(Sample.name(9)))
        try record.primary.setValue(ByteSlice(ordered: Score.one.ordered), at: cursor)
        try record.save()
        #expect(try Records(store).damage() == .treesDisagree)
    }

    @Test func exchangedLeavesAreOutOfOrder() throws {
        var records = try Records(Sample.stream.store(count: 8))
        let (first, second) = (records.ids[1], records.ids[2])
        (records.pages[first], records.pages[second]) = (
            records.pages[second], records.pages[first]
        )
        #expect(try records.damage() == .wrongOrder(nil))
    }

    @Test func aSeparatorAboveItsKeysIsFound() throws {
        let store = try Sample.stream.store(count: 8)
        let record = try CollectionRecord.open(.stream, key: key, in: store)
        let root = record.primary.root
        let last = try #require(root.slots().last)
        let child = try root.child(last)
        root.replace(last.range, with: Page.entry(key: [0xFF], child: child)[...])
        try record.save()
        #expect(try Records(store).damage() == .wrongOrder(child.number))
    }

    @Test func aStreamWithAnEntryAfterItsLastIDIsFound() throws {
        let store = try Sample.stream.store(count: 8)
        var stream = try StoredStream(key, in: store)
        stream.history.lastID = StreamID(1, 3)
        try stream.save()
        #expect(try Records(store).damage() == .wrongAttributes)
    }

    @Test func theBookkeepingOfPagesIsChecked() throws {
        func list(_ children: [UInt32], pageCount: Int = 2, allocations: Int = 2) -> Records {
            var records = Records(
                level: 1, children: children, each: 1, pageCount: pageCount,
                allocations: allocations)
            for number in children {
                records.pages[PageID(owner: 7, number: number)] = [0, 0, 1, 65]
            }
            return records
        }
        #expect(try list([1, 2]).damage() == nil)
        #expect(try list([1, 1]).damage() == .sharedPage(1))
        #expect(try list([1, 2], pageCount: 1).damage() == .wrongPageCount)
        #expect(try list([1, 2], pageCount: 3).damage() == .wrongPageCount)
        #expect(try list([1, 2], allocations: 1).damage() == .unallocatedPage(2))
        var records = list([1, 2])
        records.pages[PageID(owner: 7, number: 2)] = [1, 0, 1, 65]
        #expect(try records.damage() == .wrongLevel(2))
        records.pages[PageID(owner: 7, number: 0)] = Bytes("other".utf8)
        #expect(try records.damage() == .wrongKeyPage)
    }

    @Test func pagesThatFormTwoBillionPathsAreReadOnce() throws {
        var records = Records(
            level: 31, children: [31, 31], each: 1 << 30, pageCount: 1 << 40, allocations: 31)
        records.pages[PageID(owner: 7, number: 1)] = [0, 0, 1, 65]
        for number in UInt32(2)...31 {
            records.pages[PageID(owner: 7, number: number)] = Records.branch(
                level: UInt8(number - 1), children: [number - 1, number - 1],
                each: 1 << (number - 2))
        }
        #expect(try records.damage() == .sharedPage(1))
        #expect(try records.salvagedNames() == [[65]])
    }

    @Test func aFailedReadIsNoDamageAndCanBeRepeated() throws {
        let records = try Records(Sample.set.store(count: 20))
        var (check, reads) = (CollectionCheck(records.value, key: key), 0)
        while check.verdict == nil {
            try? check.step { (id) throws(DatabaseError) in
                reads += 1
                guard reads % 2 == 0 else { throw DatabaseError(.storageFailed, "injected") }
                return records.pages[id]
            }
        }
        #expect(check.verdict == .intact)
        #expect(reads == 2 * records.pages.count)
    }

    /// The ordinary readers are the independent judge: they must read whatever passes the check.
    @Test(arguments: Sample.allCases)
    fileprivate func arbitraryBytesEndInAVerdict(sample: Sample) throws {
        let intact = try Records(sample.store(count: 12))
        var (generator, damaged) = (SeededRandom(seed: 5), 0)
        func mutate(_ bytes: inout Bytes) {
            // Most of the structure is at the start of a record.
            let index = generator.index(
                generator.index(2) == 0 ? min(bytes.count, 32) : bytes.count)
            if generator.index(4) == 0 {
                bytes.removeSubrange(index...)
            } else {
                bytes[index] = UInt8(generator.index(256))
            }
        }
        for round in 0..<400 {
            var records = intact
            if round % 3 == 0 {
                mutate(&records.value.content)
            } else {
                mutate(&records.pages[intact.ids[round % intact.ids.count]]!)
            }
            let names = try? records.salvagedNames()
            guard try records.damage() == nil else {
                damaged += 1
                continue
            }
            let store = MemoryRecordStore()
            for (id, content) in records.pages { store.setPage(id, of: key, to: content) }
            let count =
                switch try #require(try CollectionContents(records.value, key: key, in: store)) {
                case .list(let elements), .set(let elements): try elements.all().count
                case .sortedSet(let elements): try elements.all().count
                case .hash(let elements): try elements.all().count
                case .stream(let elements, _, _): try elements.all().count
                }
            #expect(count == 12)
            #expect(names?.count == (sample == .sortedSet ? 24 : 12))
        }
        #expect(damaged > 100)
    }

    @Test(arguments: Sample.allCases, [1, 1_000])
    fileprivate func aSalvagedCopyIsIntactAndHasAllThatIsReadable(sample: Sample, elementsMax: Int)
        throws
    {
        let store = try sample.store(count: 100)
        let old = try Records(store)
        try sample.add(100..<140, to: store)
        // The state after a restore that skipped the second write, and applied only its root and branches.
        for (id, content) in store.pages where content.first == 0 {
            store.setPage(id, of: key, to: old.pages[id])
        }
        let damaged = try Records(store)
        #expect(try damaged.damage() != nil)

        let copy = Bytes("copy".utf8)
        var (position, count): ([UInt32]?, Int) = ([], 0)
        while let start = position {
            let progress = try store.atomically {
                try store.salvage(
                    damaged.value, of: key, into: copy, from: start, elementsMax: elementsMax,
                    bytesMax: elementsMax * 1_000)
            }
            (position, count) = (progress.position, progress.count)
        }
        var salvaged = damaged
        (salvaged.value, salvaged.pages) = (try #require(store.values[copy]), store.pages)
        #expect(
            try CollectionCheck.damage(of: salvaged.value, key: copy) { store.pages[$0] } == nil)
        // Outdated leaves still have the elements that later moved to the missing ones.
        #expect(count == 100)
        #expect(try Set(salvaged.salvagedNames()) == Set((0..<100).map(Sample.name)))
        if sample == .list { #expect(try salvaged.salvagedNames() == (0..<100).map(Sample.name)) }
        if sample == .stream {
            #expect(try StoredStream(copy, in: store).history.lastID == StreamID(1, 139))
        }
    }
}
