import KVBase
import QuorumCore
import Testing

@Suite struct QuorumReplicaTests {
    /// What a replica says, and what it then holds.
    private struct Outcome: Equatable {
        var reply: KeyReply
        var record: QuorumRecord?

        init(_ reply: KeyReply, _ record: QuorumRecord?) {
            self.reply = reply
            self.record = record
        }
    }

    private func ask(
        _ replica: QuorumReplica, _ request: KeyRequest, over held: QuorumRecord?
    ) -> Outcome {
        let (reply, record) = replica.response(
            request, epoch: replica.epoch, held: held, wallClock: 0)
        return Outcome(reply, record)
    }

    private func store(
        _ record: QuorumRecord, isNew: Bool, at replica: QuorumReplica, over held: QuorumRecord?
    ) -> Outcome {
        ask(replica, .store(record, isNew: isNew), over: held)
    }

    @Test func answersToItsOwnEpochOnly() {
        var replica = owner(1, epoch: 3)
        let ask = KeyRequest.ask(withValues: true)
        for epoch in [2, 4] as [UInt32] {
            let response = replica.response(ask, epoch: Epoch(epoch), held: nil, wallClock: 0)
            #expect(response.reply == .notTaken)
            #expect(replica.apply(.tell, epoch: Epoch(epoch), isEmpty: true) == nil)
        }
        replica.adopt(Epoch(2))
        #expect(replica.epoch == Epoch(3))
    }

    /// Behind a sealed floor only copies come in, behind an agreed one nothing that was forgotten.
    @Test func floorsKeepLateWritesOut() {
        var replica = owner(1)
        let late = QuorumRecord(sequencer(7), value: [7])
        _ = replica.apply(.seal(sequencer(10)), epoch: Epoch(1), isEmpty: false)
        #expect(store(late, isNew: true, at: replica, over: nil) == Outcome(.notTaken, nil))
        #expect(store(late, isNew: false, at: replica, over: nil) == Outcome(.stored, late))
        // Sent again: it is there already.
        #expect(store(late, isNew: true, at: replica, over: late) == Outcome(.stored, late))
        let taken = replica.apply(.agree(sequencer(10)), epoch: Epoch(1), isEmpty: false)
        #expect(taken == Floors(sealed: sequencer(10), agreed: sequencer(10)))
        #expect(store(late, isNew: false, at: replica, over: nil) == Outcome(.stored, nil))
        let next = QuorumRecord(sequencer(11), value: nil)
        #expect(store(next, isNew: true, at: replica, over: late) == Outcome(.stored, next))
    }

    @Test func agreesToNothingThatItDidNotSeal() {
        var replica = owner(1)
        #expect(replica.apply(.agree(sequencer(5)), epoch: Epoch(1), isEmpty: true) == nil)
        #expect(replica.agreed == .zero)
    }

    @Test func aNewReplicaTakesCopiesUntilItIsOpened() {
        var replica = QuorumReplica(id: ReplicaID(4), epoch: Epoch(1), isFirst: false)
        let record = QuorumRecord(sequencer(7), value: [7])
        #expect(store(record, isNew: true, at: replica, over: nil) == Outcome(.notTaken, nil))
        #expect(store(record, isNew: false, at: replica, over: nil) == Outcome(.stored, record))
        #expect(replica.apply(.tell, epoch: Epoch(1), isEmpty: true) == nil)
        #expect(replica.apply(.seal(sequencer(3)), epoch: Epoch(1), isEmpty: true) == nil)
        _ = replica.apply(.open(above: sequencer(6)), epoch: Epoch(1), isEmpty: true)
        #expect(replica.sealed == sequencer(6))
        #expect(store(record, isNew: true, at: replica, over: nil) == Outcome(.stored, record))
    }

    @Test func aSubstituteForgetsWhatItKeptAndNothingNewer() {
        let replica = owner(4)
        let kept = QuorumRecord(sequencer(7), value: [7])
        #expect(ask(replica, .forget(marks: kept.marks), over: kept) == Outcome(.stored, nil))
        let older = KeyRequest.forget(marks: [sequencer(6)])
        #expect(ask(replica, older, over: kept) == Outcome(.stored, kept))
    }

    @Test func termsThatPromiseTooMuchAreRefused() throws {
        try QuorumPolicy().check()
        try QuorumPolicy(copies: 5, writes: 2, reads: 4).check()
        try QuorumPolicy(copies: 3, writes: 1, reads: 1, isWeak: true).check()
        for (writes, reads) in [(1, 2), (2, 1), (3, 1), (4, 2), (2, 0)] {
            #expect(throws: DatabaseError.self, "WRITE \(writes) READ \(reads)") {
                try QuorumPolicy(copies: 3, writes: writes, reads: reads).check()
            }
        }
    }

    /// Writes meet reads of the placement before and of the one behind, in every step.
    @Test func anOwnerIsReplacedInSteps() {
        let owners = (1...3).map { ReplicaID(UInt32($0)) }
        let first = QuorumPlacement(epoch: Epoch(1), owners: owners, hintReplicas: [])
        let filling = first.filling(ReplicaID(4), for: ReplicaID(3))
        #expect(filling.joiningOwner == ReplicaID(4) && filling.readers == owners)
        #expect(filling.owners == owners + [ReplicaID(4)])
        #expect(filling.withdrawn().sets == first.sets)
        let switched = filling.switched()
        #expect(switched.joiningOwner == nil && switched.readers == switched.sets[1])
        let policy = QuorumPolicy()
        #expect(!switched.mayFinish(stored: [ReplicaID(1), ReplicaID(4)], policy))
        #expect(switched.mayFinish(stored: [ReplicaID(1), ReplicaID(2)], policy))
        let last = switched.finished()
        #expect(last.isSettled && last.owners == [1, 2, 4].map { ReplicaID($0) })
        #expect(last.epoch == Epoch(4))
    }

    /// What holds for the terms holds among those that are left, too.
    @Test func ownersThatAreLostLeaveTogether() throws {
        for policy in [(3, 2, 2), (3, 1, 3), (5, 3, 3), (5, 2, 4), (4, 4, 3)].map({
            QuorumPolicy(copies: $0, writes: $1, reads: $2)
        }) {
            try policy.check()
            for left in 1...policy.copies { try policy.among(left).check() }
        }
        func replicas(_ ids: UInt32...) -> [ReplicaID] { ids.map { ReplicaID($0) } }
        let first = QuorumPlacement(epoch: Epoch(1), owners: replicas(1, 2, 3), hintReplicas: [])
        let left = first.without(replicas(1, 2))
        #expect(left.isSettled && left.readers == replicas(3) && left.epoch == Epoch(2))
        let adding = left.filling(ReplicaID(4), for: .none)
        #expect(
            adding.joiningOwner == ReplicaID(4) && adding.sets == [replicas(3), replicas(3, 4)])
        let added = adding.switched()
        #expect(!added.mayFinish(stored: replicas(4), QuorumPolicy()))
        #expect(added.mayFinish(stored: replicas(3), QuorumPolicy()))
        #expect(added.finished().sets == [replicas(3, 4)])

        let filling = first.filling(ReplicaID(4), for: ReplicaID(1))
        let filled = filling.without(replicas(1, 2))
        #expect(
            filled.joiningOwner == ReplicaID(4) && filled.sets == [replicas(3), replicas(3, 4)])
        // The old and the new one may each have a write that no other one has.
        let both = filling.switched().without(replicas(2, 3))
        #expect(both.isSettled && both.readers == replicas(1, 4))
    }

    @Test func stateComesBackFromBytes() throws {
        var replica = owner(7, epoch: 3)
        _ = replica.apply(.seal(sequencer(9)), epoch: Epoch(3), isEmpty: true)
        _ = replica.apply(.agree(sequencer(8)), epoch: Epoch(3), isEmpty: true)
        let closed = QuorumReplica(id: ReplicaID(8), epoch: Epoch(1), isFirst: false)
        for replica in [replica, closed] {
            var writer = ByteWriter()
            replica.encode(into: &writer)
            let back = try ByteReader.decode(writer.take()) { (reader) throws(DatabaseError) in
                try QuorumReplica(from: &reader)
            }
            #expect(back == replica)
        }
        let first = QuorumPlacement(
            epoch: Epoch(1), owners: [ReplicaID(1), ReplicaID(2)], hintReplicas: [ReplicaID(3)])
        let filling = first.filling(ReplicaID(4), for: ReplicaID(1))
        let alone = first.without([ReplicaID(1)])
        let adding = alone.filling(ReplicaID(4), for: .none)
        for placement in [
            first, filling, filling.switched(), filling.switched().finished(), alone, adding,
            adding.switched(),
        ] {
            var writer = ByteWriter()
            placement.encode(into: &writer)
            let bytes = writer.take()
            let back = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                try QuorumPlacement(from: &reader)
            }
            #expect(back == placement)
            // An owner that is a substitute as well.
            #expect(throws: DatabaseError.self) {
                try ByteReader.decode(Array(bytes.dropLast(4)) + [2, 0, 0, 0]) {
                    (reader) throws(DatabaseError) in try QuorumPlacement(from: &reader)
                }
            }
        }
    }
}
