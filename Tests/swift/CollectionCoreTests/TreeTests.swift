// Collections against arrays and dictionaries, with the structure of their pages checked throughout.

import KVBase
import Testing
import ValueCore

@testable import CollectionCore

let key = Bytes("key".utf8)

func text(_ text: String) -> ByteSlice { ByteSlice(text.utf8) }

extension SeededRandom {
    mutating func index(_ bound: Int) -> Int { Int(below(UInt64(bound))) }

    mutating func range(within count: Int, lengthMax: Int) -> Range<Int> {
        let start = index(count + 1)
        return start..<min(count, start + index(lengthMax + 1))
    }
}

/// The sizes of elements. Padding comes first, so that separators are long.
enum Shape: CaseIterable {
    case tiny, medium, mixed

    func element(_ number: Int) -> ByteSlice {
        let padding =
            switch self {
            case .tiny: 0
            case .medium: 150
            case .mixed: [0, 3, 40, 600, 2_500][number % 5]
            }
        return ByteSlice(repeating: 120, count: padding) + text("\(number)")
    }
}

extension MemoryRecordStore {
    /// Counts add up, pages respect their size, and exactly the reachable pages are stored.
    func checkStructure() throws {
        var reachable: Set<PageID> = []
        for (key, value) in values {
            #expect(try CollectionCheck.damage(of: value, key: key) { pages[$0] } == nil)
            let record = try CollectionRecord(value, key: key, in: self)
            let owner = record.pages.owner
            let before = reachable.count
            func count(_ page: Page) throws -> Int {
                let slots = try page.slots()
                let isExempt = page.number != nil && slots.count < (page.isLeaf ? 2 : 4)
                #expect(page.size <= Page.bytesMax || isExempt)
                guard !page.isLeaf else { return slots.count }
                #expect(page.key(slots[0]).isEmpty)
                return try slots.reduce(0) { sum, slot in
                    let child = try page.child(slot)
                    #expect(reachable.insert(PageID(owner: owner, number: child.number)).inserted)
                    #expect(try count(record.pages.child(slot, of: page)) == child.count)
                    return sum + child.count
                }
            }
            for tree in [record.primary, record.secondary] {
                #expect(try atomically { try count(tree.root) } == tree.count)
            }
            #expect(reachable.count - before == record.pages.count)
            guard owner != 0 else { continue }
            reachable.insert(PageID(owner: owner, number: 0))
            #expect(pages[PageID(owner: owner, number: 0)] == key)
        }
        #expect(reachable == Set(pages.keys))
    }

    func changeList(_ body: (StoredList) throws -> Void) throws {
        try atomically {
            let list = try StoredList(key, in: self)
            try body(list)
            try list.save()
        }
    }

    func changeSortedSet(_ body: (StoredSortedSet) throws -> Void) throws {
        try atomically {
            let set = try StoredSortedSet(key, in: self)
            try body(set)
            try set.save()
        }
    }
}

@Suite struct TreeTests {
    @Test(arguments: zip(Shape.allCases, [1, 2, 3] as [UInt64]))
    func aListBehavesLikeAnArray(shape: Shape, seed: UInt64) throws {
        var generator = SeededRandom(seed: seed)
        let store = MemoryRecordStore(seed: seed)
        var model: [ByteSlice] = []
        for step in 0..<500 {
            try store.changeList { list in
                for _ in 0...generator.index(12) {
                    let element = shape.element(generator.index(1_000))
                    let choice = generator.index(step < 350 ? 20 : 30)
                    if choice < 17 || model.isEmpty {
                        let position = [0, model.count, generator.index(model.count + 1)][
                            choice % 3]
                        try list.insert(element, at: position)
                        model.insert(element, at: position)
                    } else if choice < 19 {
                        let position = generator.index(model.count)
                        #expect(try list.element(at: position) == model[position])
                        try list.replace(at: position, with: element)
                        model[position] = element
                    } else {
                        let range = generator.range(
                            within: model.count, lengthMax: step % 50 == 0 ? 300 : 6)
                        try list.remove(range)
                        model.removeSubrange(range)
                    }
                }
                let range = generator.range(within: model.count, lengthMax: 40)
                #expect(try list.elements(range, reversed: true).all() == model[range].reversed())
            }
            guard step % 50 == 0 else { continue }
            try store.checkStructure()
            #expect(try StoredList(key, in: store).elements().all() == model)
        }
        try store.changeList { try $0.remove(0..<$0.count) }
        #expect(store.values.isEmpty && store.pages.isEmpty)
    }

    @Test(arguments: zip(Shape.allCases, [1, 2, 3] as [UInt64]))
    func aSortedSetBehavesLikeADictionary(shape: Shape, seed: UInt64) throws {
        var generator = SeededRandom(seed: seed)
        let store = MemoryRecordStore(seed: seed)
        var model: [ByteSlice: Score] = [:]
        for step in 0..<300 {
            try store.changeSortedSet { set in
                for _ in 0...generator.index(12) {
                    let member = shape.element(generator.index(600))
                    #expect(try set.score(of: member) == model[member])
                    if generator.chance(step < 200 ? 4 : 1, in: 5) {
                        model[member] = Score(integer: Int64(generator.index(9) - 4))
                        try set.update(member) { _ in model[member] }
                    } else {
                        #expect(
                            try set.remove(member) == (model.removeValue(forKey: member) != nil))
                    }
                }
                guard step % 30 == 0 else { return }
                let sorted = model.map { ScoredMember($0.key, $0.value) }.sorted()
                #expect(try set.elements().all() == sorted)
                let ranks = generator.range(within: sorted.count, lengthMax: 60)
                for rank in ranks { #expect(try set.rank(of: sorted[rank].member) == rank) }
                try set.remove(ranks: ranks)
                for element in sorted[ranks] { model[element.member] = nil }
            }
            if step % 30 == 0 { try store.checkStructure() }
        }
        for member in model.keys { try store.changeSortedSet { _ = try $0.remove(member) } }
        #expect(store.values.isEmpty && store.pages.isEmpty)
    }

    @Test func accessesStayFewAt100000Elements() throws {
        let store = MemoryRecordStore()
        for start in [0, 50_000] {
            try store.changeList { list in
                for number in start..<start + 50_000 {
                    try list.insert(
                        text("\(1_000_000 + number)"), at: number % 2 == 0 ? 0 : list.count)
                }
            }
        }
        // An entry has 9 bytes, and pushes leave full pages.
        #expect(store.pages.count < 100_000 * 9 / 980)
        for step in 0..<300 {
            try store.changeList { try $0.insert(text("new"), at: step % 2 == 0 ? 0 : $0.count) }
            #expect(store.usage.pageReads <= 2 && store.usage.pageWrites <= 4)
            try store.changeList { try $0.remove(0..<1) }
            #expect(store.usage.pageReads <= 2 && store.usage.pageWrites <= 2)
            try store.changeList { _ = try $0.element(at: step * 333) }
            #expect(
                store.usage.pageReads == 2 && store.usage.pageWrites + store.usage.valueWrites == 0)
        }
        try store.changeList { try $0.keepOnly(50_000..<50_010) }
        #expect(store.usage.pageReads < 20 && store.pages.count <= 3)
        try store.checkStructure()
    }

    @Test func aRankCostsTwoDescents() throws {
        let store = MemoryRecordStore()
        try store.changeSortedSet { set in
            for number in 0..<10_000 {
                try set.update(text("m\(number)")) { _ in Score(integer: Int64(number)) }
            }
        }
        let rank = try store.atomically {
            try StoredSortedSet(key, in: store).rank(of: text("m7777"))
        }
        #expect(rank == 7_777)
        #expect(store.usage.pageReads <= 4)
    }

    @Test func theLargestMembersFitIntoPages() throws {
        let store = MemoryRecordStore()
        let padding = ByteSlice(repeating: 7, count: CollectionLimits.memberBytesMax - 1)
        for number in 0..<24 {
            try store.changeSortedSet {
                try $0.update(padding + [UInt8(number * 7 % 24)]) { _ in .zero }
            }
        }
        try store.checkStructure()
        let error = #expect(throws: DatabaseError.self) {
            try store.changeSortedSet { try $0.update(padding + [1, 2]) { _ in .zero } }
        }
        #expect(error?.code == .tooLarge)
    }

    @Test func withoutPagesACollectionStaysInItsRecord() throws {
        let store = MemoryRecordStore()
        store.allowsPages = false
        let element = ByteSlice(repeating: 1, count: 1_000)
        try store.changeList { for _ in 0..<1_000 { try $0.insert(element, at: 0) } }
        let error = #expect(throws: DatabaseError.self) {
            try store.changeList { for _ in 0..<100 { try $0.insert(element, at: 0) } }
        }
        #expect(error?.code == .tooLarge && store.pages.isEmpty)
        store.allowsPages = true
        try store.changeList { try $0.remove(5..<6) }
        try store.checkStructure()
    }

    @Test func pageNumbersWrapAroundThoseInUse() throws {
        let store = MemoryRecordStore()
        let elements = (0..<20).map { ByteSlice(repeating: $0, count: 900) }
        try store.changeList {
            for element in elements[..<10] { try $0.insert(element, at: $0.count) }
        }
        var value = try #require(store.values[key])
        var allocations = ByteWriter()
        allocations.write(short: UInt64(UInt32.max) - 2)
        value.content.replaceSubrange(9..<10, with: allocations.bytes)
        store.setValue(value, of: key)
        for element in elements[10...] {
            try store.changeList { try $0.insert(element, at: $0.count) }
        }
        try store.checkStructure()
        #expect(try StoredList(key, in: store).elements().all() == elements)
    }

    @Test func aCopyHasItsOwnPagesAndAMoveKeepsThem() throws {
        let store = MemoryRecordStore()
        try store.changeSortedSet { set in
            for number in 0..<300 { try set.update(Shape.medium.element(number)) { _ in .one } }
        }
        let value = try #require(store.values[key])
        try store.install(KeyImage(of: value, at: key, in: store), at: [1])
        try store.atomically { try store.move(value, from: key, to: [2]) }
        #expect(store.usage.pageReads == 0 && store.usage.pageWrites == 1)
        try store.checkStructure()
        let copy = try #require(store.values[[1]])
        guard case .sortedSet(let elements) = try CollectionContents(copy, key: [1], in: store)
        else {
            throw DatabaseError.wrongKind
        }
        #expect(try elements.all() == StoredSortedSet([2], in: store).elements().all())
    }

    @Test(arguments: ["0", "-1.5", "0.1", "1e-05", "1e+17", "10000000000000000", "inf", "-inf"])
    func scoresKeepTheirText(score: String) throws {
        let parsed = try #require(Score(text(score)))
        #expect(try Score(ordered: parsed.ordered).text == score)
    }

    @Test(arguments: ["", " 1", "1 ", "nan", "1e999", "1e-999", "1\0", "x"])
    func invalidScoresAreRefused(score: String) { #expect(Score(text(score)) == nil) }
}
