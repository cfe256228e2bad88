import KVBase
import QuorumCore
import Testing

/// A sequencer of this time, issued by this node.
func sequencer(_ time: UInt64, _ node: UInt32 = 1) -> Sequencer {
    Sequencer(time: time, counter: 0, node: NodeID(node))
}

/// An owner that takes everything.
func owner(_ id: UInt32, epoch: UInt32 = 1) -> QuorumReplica {
    QuorumReplica(id: ReplicaID(id), epoch: Epoch(epoch), isFirst: true)
}

@Suite struct QuorumRecordTests {
    private func put(
        _ value: Bytes?, at owner: QuorumReplica, over held: QuorumRecord?,
        context: [Sequencer] = [], time: UInt64 = 1
    ) throws -> QuorumRecord {
        let reply = owner.response(
            .put(value, context: context), epoch: owner.epoch, held: held, wallClock: time
        ).reply
        guard case .put(let record, _) = reply else { throw reply.failure }
        return record
    }

    private func merged(_ records: QuorumRecord?...) -> QuorumRecord? {
        var holding = KeyState(record: nil, floor: .zero)
        for record in records { holding.merge(KeyState(record: record, floor: .zero)) }
        return holding.record
    }

    private func values(_ record: QuorumRecord?) -> [Bytes] {
        record?.values.map(\.bytes).sorted { compareBytes($0, $1) < 0 } ?? []
    }

    @Test func theHigherSequencerStays() {
        let old = QuorumRecord(sequencer(5), value: [5])
        let delete = QuorumRecord(sequencer(7), value: nil)
        #expect(merged(old, delete) == delete)
        #expect(merged(delete, old) == delete)
        #expect(merged(old, nil) == old)
    }

    /// A put replaces what its client had read, and nothing that came from elsewhere meanwhile.
    @Test func aPutReplacesItsContextOnly() throws {
        let first = try put([1], at: owner(1), over: nil)
        let second = try put([2], at: owner(2), over: nil)
        #expect(values(merged(first, second)) == [[1], [2]])
        let third = try put([3], at: owner(2), over: second, context: first.marks)
        #expect(values(third) == [[2], [3]])
        #expect(values(merged(first, second, third)) == [[2], [3]])
        let both = try #require(merged(first, third))
        let last = try put([4], at: owner(1), over: first, context: both.marks)
        #expect(values(merged(last, third, second, first)) == [[4]])
    }

    /// Two puts without a context at one owner know of each other only by their owner: both stay.
    @Test func putsWithoutContextAddUp() throws {
        let first = try put([1], at: owner(1), over: nil)
        let second = try put([2], at: owner(1), over: first)
        #expect(values(second) == [[1], [2]])
        #expect(values(merged(second, first)) == [[1], [2]])
    }

    @Test func aDeleteWithContextLeavesATombstone() throws {
        let first = try put([1], at: owner(1), over: nil)
        let delete = try put(nil, at: owner(2), over: nil, context: first.marks)
        let rest = try #require(merged(first, delete))
        #expect(rest.values.isEmpty)
        #expect(!rest.isOver(at: first.newest) && rest.isOver(at: delete.newest))
    }

    @Test func valuesThatNobodyReadAreBounded() throws {
        var record: QuorumRecord?
        for value in 0..<QuorumRecord.valuesMax {
            record = try put([UInt8(value)], at: owner(1), over: record)
        }
        #expect(throws: DatabaseError.self) { try self.put([99], at: owner(1), over: record) }
        let context = try #require(record).marks
        #expect(values(try put([99], at: owner(1), over: record, context: context)) == [[99]])
        #expect(throws: DatabaseError.self) {
            try self.put([1], at: owner(1), over: nil, context: [sequencer(.max)])
        }
    }

    @Test func replacingOneValueDoesNotOutgrowTheBound() throws {
        func bytes(_ count: Int) -> Bytes { Bytes(repeating: 1, count: count) }
        let first = try put(bytes(300_000), at: owner(1), over: nil)
        var record = first
        for number in 2...3 as ClosedRange<UInt32> {
            record = try put(bytes(300_000), at: owner(number), over: record)
        }
        #expect(throws: DatabaseError.self) {
            try self.put(bytes(600_000), at: owner(1), over: record, context: first.marks)
        }
        let smaller = try put(bytes(400_000), at: owner(1), over: record, context: first.marks)
        #expect(values(smaller).count == 3)
    }

    /// What is below the floor and not there was deleted, whoever still shows it.
    @Test func theFloorStandsForForgottenDeletes() {
        var old = KeyState(record: QuorumRecord(sequencer(5), value: [5]), floor: .zero)
        old.merge(KeyState(record: nil, floor: sequencer(8)))
        #expect(old == KeyState(record: nil, floor: sequencer(8)))
        old.merge(KeyState(record: QuorumRecord(sequencer(9), value: [9]), floor: .zero))
        #expect(old.record?.newest == sequencer(9))
    }

    /// Of records as they come up at owners that exchange them at random, any order of merging gives the same.
    @Test func mergingIsTheSameInAnyOrder() throws {
        var random = SeededRandom(seed: 1)
        for round in 0..<300 {
            var held = [QuorumRecord?](repeating: nil, count: 3)
            for step in 0..<12 {
                let index = Int(random.below(3))
                let other = held[Int(random.below(3))]
                if random.chance(1, in: 2) {
                    held[index] = merged(held[index], other)
                } else {
                    let value: Bytes? = random.chance(1, in: 4) ? nil : [UInt8(step)]
                    held[index] = try put(
                        value, at: owner(UInt32(index + 1)), over: held[index],
                        context: random.chance(1, in: 3) ? [] : other?.marks ?? [],
                        time: random.below(20))
                }
            }
            let all = merged(held[0], held[1], held[2])
            #expect(merged(held[2], held[0], held[1]) == all, "round \(round)")
            #expect(merged(all, held[1], all) == all, "round \(round)")
            #expect(merged(held[1], merged(held[2], held[0])) == all, "round \(round)")
        }
    }

    @Test func recordsComeBackFromBytes() throws {
        let first = try put([1, 2], at: owner(1), over: nil)
        let record = try put([3], at: owner(2), over: first)
        for record in [record, QuorumRecord(sequencer(4), value: nil)] {
            var writer = ByteWriter()
            record.encode(into: &writer)
            let bytes = writer.take()
            let back = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                try QuorumRecord(from: &reader)
            }
            #expect(back == record)
            #expect(throws: DatabaseError.self) {
                try ByteReader.decode(Array(bytes.dropLast())) { (reader) throws(DatabaseError) in
                    try QuorumRecord(from: &reader)
                }
            }
        }
        // A value that no mark covers.
        var writer = ByteWriter()
        writer.write(Conflicts.keep.rawValue)
        writer.write(list: [sequencer(1)]) { $0.write($1) }
        writer.write(list: [sequencer(2)]) { writer, sequencer in
            writer.write(sequencer)
            writer.write([7] as Bytes)
        }
        let bytes = writer.take()
        #expect(throws: DatabaseError.self) {
            try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                try QuorumRecord(from: &reader)
            }
        }
    }
}

extension KeyReply {
    /// For tests that expected a put.
    var failure: DatabaseError {
        if case .refused(let error) = self { return error }
        return DatabaseError(.unavailable, "\(self)")
    }
}
