import KVBase
import QuorumCore
import Testing

/// The records of one replica, with their sums kept up.
private struct Copy {
    private(set) var records: [(key: Bytes, record: QuorumRecord)] = []
    private(set) var sums = KeySums(range: .all, leafBits: 5)
    /// Of the cut that is under way, counted when it came up.
    private var counted: KeyPart?

    private func position(of key: Bytes) -> Int {
        var low = 0
        var high = records.count
        while low < high {
            let middle = (low + high) / 2
            if compareBytes(records[middle].key, key) < 0 {
                low = middle + 1
            } else {
                high = middle
            }
        }
        return low
    }

    private func slice(_ range: KeyRange) -> ArraySlice<(key: Bytes, record: QuorumRecord)> {
        records[position(of: range.start)..<(range.end.map { position(of: $0) } ?? records.count)]
    }

    private func count(_ range: KeyRange) -> KeyPart {
        slice(range).reduce(into: KeyPart(start: range.start)) { part, held in
            part.sum &+= held.record.sum(of: held.key)
            part.count += 1
        }
    }

    mutating func hold(_ record: QuorumRecord?, _ key: Bytes) {
        let index = position(of: key)
        let old =
            index < records.count && records[index].key == key ? records[index].record : nil
        if old != nil { records.remove(at: index) }
        if let record { records.insert((key, record), at: index) }
        sums.replace(key, old, by: record)
        if counted == nil, let range = sums.cut?.range { counted = count(range) }
    }

    mutating func finishCut() {
        if let counted { sums.finishCut(sum: counted.sum, count: counted.count) }
        counted = nil
    }

    var hasRightSums: Bool {
        sums.leaves.indices.allSatisfy { index in
            let isLast = index + 1 == sums.leaves.count
            let end = isLast ? nil : sums.leaves[index + 1].start
            return sums.leaves[index] == count(KeyRange(start: sums.leaves[index].start, end: end))
        }
    }

    func parts(of compared: ComparedRange) -> [KeyPart] {
        if let parts = sums.parts(of: compared) { return parts }
        var parts = KeyParts(compared)
        for (key, record) in slice(compared.range) { parts.add(key, sum: record.sum(of: key)) }
        return parts.parts
    }
}

@Suite struct RangeComparisonTests {
    private static func key(_ number: Int) -> Bytes { Bytes("key-\(number)".utf8) }

    private static func copy(of count: Int) -> Copy {
        var copy = Copy()
        let keys = (0..<count).map(key).sorted { compareBytes($0, $1) < 0 }
        for (number, key) in keys.enumerated() {
            copy.hold(QuorumRecord(sequencer(UInt64(number + 1)), value: [1]), key)
            copy.finishCut()
        }
        return copy
    }

    /// The keys that it wants repaired, and how many parts the replicas sent for that.
    private static func compare(_ copies: [Copy]) throws -> (keys: [Bytes], parts: Int) {
        let members = copies.indices.map { ReplicaID(UInt32($0 + 1)) }
        var comparison = RangeComparison(of: .all, members: members)
        var keys: [Bytes] = []
        var count = 0
        while !comparison.isOver {
            let question = try #require(comparison.nextRequest)
            for (copy, member) in zip(copies, members) {
                let parts = copy.parts(of: question)
                count += parts.count
                comparison.answered(question, parts, by: member)
            }
            for key in comparison.repairing {
                keys.append(key)
                comparison.didRepair(key)
            }
        }
        return (keys.sorted { compareBytes($0, $1) < 0 }, count)
    }

    @Test func findsTheFewThatDifferWithFewBytes() throws {
        let whole = Self.copy(of: 20_000)
        #expect(try Self.compare([whole, whole, whole]).parts == 3)
        var other = whole
        var third = whole
        // Newer here, missing there, and one that only the third has.
        let changed = (1...8).map { Self.key($0 * 2_001) }
        for key in changed.prefix(4) {
            other.hold(QuorumRecord(sequencer(99_999), value: nil), key)
        }
        for key in changed.suffix(4) { third.hold(nil, key) }
        third.hold(QuorumRecord(sequencer(5), value: [5]), Self.key(20_001))
        third.finishCut()
        let (keys, parts) = try Self.compare([whole, other, third])
        let expected = (changed + [Self.key(20_001)]).sorted { compareBytes($0, $1) < 0 }
        #expect(keys == expected)
        // A list of all keys would be 60,000.
        #expect(parts < 10_000, "\(parts)")
    }

    /// More than fits into one answer.
    @Test func listsEverythingForAnEmptyReplica() throws {
        let whole = Self.copy(of: 3_000)
        let (keys, parts) = try Self.compare([whole, Copy()])
        #expect(keys == whole.records.map(\.key))
        #expect(parts < 4_000, "\(parts)")
    }

    @Test func longKeysDoNotOutgrowAnResponse() {
        var parts = KeyParts(ComparedRange(range: .all, bits: 0))
        for number in 0..<40 as Range<UInt8> {
            #expect(!parts.isDone)
            parts.add([number] + Bytes(repeating: 1, count: 200_000), sum: 1)
            if parts.isDone { break }
        }
        #expect(parts.isDone && parts.parts.count > 5)
        #expect(parts.parts.reduce(0) { $0 + $1.start.count } < 4 << 20)
    }

    /// Sums follow records through any changes, cuts that take their time included.
    @Test func sumsAreThoseOfTheRecords() throws {
        var random = SeededRandom(seed: 3)
        var copy = Copy()
        for step in 1...6_000 as ClosedRange<UInt64> {
            let key = Self.key(Int(random.below(1_000)))
            let isGone = random.chance(1, in: 4)
            copy.hold(isGone ? nil : QuorumRecord(sequencer(step), value: [1]), key)
            if random.chance(1, in: 5) { copy.finishCut() }
        }
        copy.finishCut()
        #expect(copy.hasRightSums)
        #expect(copy.sums.leaves.count > 10)
        // However its leaves came about, it is compared with one that got the same records in order.
        var rebuilt = Copy()
        for (key, record) in copy.records {
            rebuilt.hold(record, key)
            rebuilt.finishCut()
        }
        #expect(rebuilt.hasRightSums)
        #expect(try Self.compare([copy, rebuilt]).keys == [])
        let lost = copy.records[100].key
        rebuilt.hold(nil, lost)
        #expect(try Self.compare([copy, rebuilt]).keys == [lost])
    }

    @Test func aRoundTakesItsStepsInOrder() {
        let placement = QuorumPlacement(
            epoch: Epoch(1), owners: [ReplicaID(1), ReplicaID(2)], hintReplicas: [ReplicaID(3)])
        let floor = sequencer(9)
        let floors = Floors(sealed: floor, agreed: .zero)
        var round = RangeRound(raising: floor, in: placement)
        round.didComplete(.seal(floor), by: ReplicaID(1), floors)
        // An answer to something else.
        round.didComplete(.agree(floor), by: ReplicaID(2), floors)
        #expect(round.step == .seal(floor) && round.waiting == [ReplicaID(2)])
        round.didComplete(.seal(floor), by: ReplicaID(2), floors)
        #expect(round.step == .drain(floor) && round.waiting == [ReplicaID(3)])
        round.didComplete(.drain(floor), by: ReplicaID(3), floors)
        #expect(round.step == .compare && round.members == placement.owners)
        round.compared()
        for owner in placement.owners { round.didComplete(.agree(floor), by: owner, floors) }
        #expect(round.step == nil)
    }

    /// What one source has forgotten, another may still show as a tombstone: the newcomer has to know both.
    @Test func aNewcomerBeginsAtTheHighestFloorsOfItsSources() {
        var round = RangeRound(filling: ReplicaID(4), from: [ReplicaID(1), ReplicaID(2)])
        round.didComplete(
            .tell, by: ReplicaID(1), Floors(sealed: sequencer(5), agreed: sequencer(4)))
        round.didComplete(.tell, by: ReplicaID(2), Floors(sealed: sequencer(8), agreed: .zero))
        let open = RangeRound.Step.open(above: sequencer(8))
        #expect(round.step == open)
        round.didComplete(open, by: ReplicaID(4), Floors(sealed: sequencer(8), agreed: .zero))
        #expect(round.members == [1, 2, 4].map { ReplicaID($0) })
        round.compared()
        #expect(round.step == .agree(sequencer(4)))
    }
}
