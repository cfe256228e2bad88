// What a restored table without a leader gets of the copies in a backup, and when its owners have it.

import BackupCore
import KVBase
import QuorumCore
import ShardCore
import Testing

@testable import NodeCore

private func at(_ time: UInt64) -> Sequencer { Sequencer(time: time, counter: 0, node: NodeID(1)) }

@Suite struct RestoredRecordTests {
    private func restored(
        _ conflicts: Conflicts, _ held: [(record: QuorumRecord?, floor: UInt64)]
    ) throws -> QuorumRecord? {
        let stored = held.map { one -> (record: Bytes?, floor: Sequencer) in
            let bytes = one.record?.withStored { sequencer, flags, value -> Bytes in
                var writer = ByteWriter()
                writer.write(sequencer)
                return writer.take() + [flags] + Bytes(value)
            }
            return (bytes, at(one.floor))
        }
        guard
            let change = try RecordChange(
                restoring: [0, 0, 7], of: TableID(3), conflicts, from: stored)
        else { return nil }
        return try (change.record ?? []).withUnsafeBytes { body in
            guard let record = StoredRecord(change.sequencer, body: body) else { return nil }
            return try QuorumRecord(record, conflicts)
        }
    }

    private func put(
        _ value: Bytes, by owner: UInt32, at time: UInt64, over held: QuorumRecord? = nil,
        context: [Sequencer] = []
    ) -> QuorumRecord? {
        QuorumReplica(id: ReplicaID(owner), epoch: Epoch(1), isFirst: true)
            .response(.put(value, context: context), epoch: Epoch(1), held: held, wallClock: time)
            .record
    }

    @Test func theNewestWriteCounts() throws {
        let (old, new) = (QuorumRecord(at(5), value: [1]), QuorumRecord(at(6), value: [2]))
        #expect(try restored(.last, [(old, 0), (new, 0), (nil, 0)]) == new)
        #expect(try restored(.last, [(old, 0), (QuorumRecord(at(6), value: nil), 0)]) == nil)
    }

    /// One forgot the delete, the other is as it was before that came.
    @Test func whatWasDeletedAndForgottenStaysDeleted() throws {
        let (old, new) = (QuorumRecord(at(5), value: [1]), QuorumRecord(at(10), value: [1]))
        #expect(try restored(.last, [(nil, 9), (old, 0)]) == nil)
        #expect(try restored(.last, [(nil, 9), (new, 0)]) == new)
    }

    @Test func allKeptValuesComeBack() throws {
        let first = put([1], by: 1, at: 5)
        let replacing = put([2], by: 1, at: 8, over: first, context: first?.marks ?? [])
        let found = try #require(
            try restored(.keep, [(first, 0), (replacing, 0), (put([3], by: 2, at: 8), 0)]))
        #expect(found.values.map(\.bytes) == [[2], [3]])
        #expect(put([4], by: 3, at: 20, over: found, context: found.marks)?.values.count == 1)
        // An owner of both tables, which was away while this one was restored.
        var whole = KeyState(record: found, floor: .zero)
        whole.merge(KeyState(record: put([5], by: 1, at: 20), floor: .zero))
        #expect(whole.record?.values.map(\.bytes) == [[2], [3], [5]])
    }
}

@Suite struct QuorumRestoreTests {
    private static let owners = [ReplicaID(1), ReplicaID(2), ReplicaID(3)]
    private let settled = QuorumPlacement(epoch: Epoch(2), owners: owners, hintReplicas: [])
    private let entries = [RecordPage.Entry(key: [1], record: QuorumRecord(at(1), value: [7]))]

    private func store(
        _ refill: inout QuorumRestore, on replicas: [UInt32], _ placement: QuorumPlacement,
        _ policy: QuorumPolicy = QuorumPolicy(), awaited: [ReplicaID] = []
    ) {
        _ = refill.due(in: placement, now: .origin)
        for replica in replicas {
            refill.stored(from: [], by: ReplicaID(replica), in: placement.epoch)
        }
        refill.advance(in: placement, policy, awaited: awaited)
    }

    private func begun() -> QuorumRestore {
        var refill = QuorumRestore(of: .all)
        refill.read(entries, from: [], to: [5])
        return refill
    }

    @Test func aPageWaitsForAllThatAreThere() {
        var refill = begun()
        store(&refill, on: [1, 2], settled, awaited: Self.owners)
        #expect(refill.cursor == [] && refill.wanted == nil)
        let early = refill.due(in: settled, now: .origin)
        let again = refill.due(in: settled, now: .origin + QuorumRestore.patience)
        #expect(early == nil && again?.owners == [ReplicaID(3)])
        store(&refill, on: [], settled, awaited: [ReplicaID(1), ReplicaID(2)])
        #expect(refill.wanted == [5] && refill.records == 1)
        // What comes late is of the page before.
        refill.read(entries, from: [], to: nil)
        #expect(refill.wanted == [5])
        refill.read(entries, from: [5], to: nil)
        store(&refill, on: [1, 2, 3], settled)
        #expect(refill.cursor == [5])
    }

    @Test func everyReadOfAWeakTableFindsIt() {
        var refill = begun()
        let weak = QuorumPolicy(writes: 1, reads: 1, isWeak: true)
        store(&refill, on: [1, 2], settled, weak)
        #expect(refill.cursor == [])
        store(&refill, on: [3], settled, weak)
        #expect(refill.cursor == [5])
    }

    @Test func onlyAnswersOfOneEpochCountAndEachSetNeedsThem() {
        var refill = begun()
        store(&refill, on: [2], settled)
        let filling = settled.filling(ReplicaID(4), for: ReplicaID(3))
        store(&refill, on: [1, 3], filling)
        #expect(refill.cursor == [])
        store(&refill, on: [4], filling)
        #expect(refill.cursor == [5])
    }

    @Test func progressCoversOnlyPagesOnAQuorum() {
        var refill = begun()
        store(&refill, on: [1], settled)
        #expect(refill.progress == QuorumRestoreProgress(cursor: [], records: 0, bytes: 0))
        store(&refill, on: [2], settled)
        #expect(refill.progress == QuorumRestoreProgress(cursor: [5], records: 1, bytes: 2))
    }

    @Test func aNewSenderResumesFromARestartedOwnerInANewEpoch() throws {
        let reached = QuorumRestoreProgress(cursor: [9], records: 40, bytes: 80)
        var owner = QuorumReplica(id: ReplicaID(1), epoch: Epoch(2), isFirst: true)
        _ = owner.didRestore(after: reached, epoch: Epoch(2))
        owner.adopt(Epoch(3))
        var writer = ByteWriter()
        owner.encode(into: &writer)
        owner = try ByteReader.decode(writer.take()) { (reader) throws(DatabaseError) in
            try QuorumReplica(from: &reader)
        }
        var refill = begun()
        let start = try #require(refill.progress)
        let responses = [Epoch(2), Epoch(3)].map { owner.didRestore(after: start, epoch: $0) }
        #expect(responses == [.key(.notTaken), .refilled(reached)])
        refill.resume(after: reached)
        refill.read(entries, from: [9], to: nil)
        // Late responses to the abandoned page neither complete nor discard the next one.
        refill.resume(after: start)
        refill.resume(after: reached)
        store(&refill, on: [1, 2, 3], settled)
        #expect(refill.progress == reached && refill.wanted == nil)
    }

    @Test func aShardWithoutRecordsIsWhole() {
        var refill = QuorumRestore(of: .all)
        refill.read([], from: [], to: nil)
        #expect(refill.cursor == nil)
    }
}
