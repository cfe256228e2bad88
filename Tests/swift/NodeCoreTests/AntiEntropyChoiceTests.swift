import KVBase
import NodeCore
import QuorumCore
import Testing

@Suite struct AntiEntropyChoiceTests {
    private let settled = QuorumPlacement(
        epoch: Epoch(1), owners: [ReplicaID(1), ReplicaID(2), ReplicaID(3)],
        hintReplicas: [ReplicaID(5)])

    /// Those of `up` that take the role.
    private func antiEntropy(_ placement: QuorumPlacement, up: [UInt32]) -> [UInt32] {
        let replicas = up.map { ReplicaID($0) }
        return up.filter { number in
            placement.runsAntiEntropy(ReplicaID(number)) {
                replicas.contains($0)
            }
        }
    }

    @Test func theFirstOwnerThatIsUpIsTheKeeper() {
        #expect(antiEntropy(settled, up: [1, 2, 3, 4, 5]) == [1])
        #expect(antiEntropy(settled, up: [2, 3, 5]) == [2])
        #expect(antiEntropy(settled, up: [4, 5]).isEmpty)
    }

    @Test func exactlyOneOfTwoKeepersYields() {
        let filling = settled.filling(ReplicaID(4), for: ReplicaID(1))
        for one in filling.owners {
            for other in filling.owners where other != one {
                #expect(
                    filling.worker(one, yieldsTo: other)
                        != filling.worker(other, yieldsTo: one))
            }
        }
        #expect(filling.worker(ReplicaID(3), yieldsTo: ReplicaID(2)))
    }

    @Test func onlyANewOwnerThatIsBeingFilledTakesOverEarly() {
        let new = ReplicaID(4)
        let filling = settled.filling(new, for: ReplicaID(2))
        let usual = settled.takeOverDelay(of: ReplicaID(3))
        #expect(filling.takeOverDelay(of: new) < usual)
        #expect(filling.takeOverDelay(of: ReplicaID(3)) == usual)
        #expect(filling.switched().takeOverDelay(of: new) == usual)
    }

    @Test func ownersThatStayComeFirst() {
        let filling = settled.filling(ReplicaID(4), for: ReplicaID(1))
        #expect(antiEntropy(filling, up: [1, 2, 3, 4]) == [2])
        #expect(antiEntropy(filling, up: [1, 4]) == [1])
        #expect(antiEntropy(filling, up: [4]) == [4])
    }
}
