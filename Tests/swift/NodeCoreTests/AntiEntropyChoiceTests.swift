import KVBase
import NodeCore
import QuorumCore
import Testing

@Suite struct AntiEntropyChoiceTests {
    private let settled = QuorumPlacement(
        epoch: Epoch(1), owners: [ReplicaID(1), ReplicaID(2), ReplicaID(3)],
        hintReplicas: [ReplicaID(5)])

    /// Those of `up` that take the role.
    private func antiEntropy(
        _ placement: QuorumPlacement, _ formatVersion: FormatVersion, up: [UInt32]
    )
        -> [UInt32]
    {
        let replicas = up.map { ReplicaID($0) }
        return up.filter { number in
            placement.runsAntiEntropy(ReplicaID(number), at: formatVersion) {
                replicas.contains($0)
            }
        }
    }

    @Test(arguments: [FormatVersion.fifth, .sixth]) func theFirstOwnerThatIsUpIsTheKeeper(
        formatVersion: FormatVersion
    ) {
        #expect(antiEntropy(settled, formatVersion, up: [1, 2, 3, 4, 5]) == [1])
        #expect(antiEntropy(settled, formatVersion, up: [2, 3, 5]) == [2])
        #expect(antiEntropy(settled, formatVersion, up: [4, 5]).isEmpty)
    }

    @Test(arguments: [FormatVersion.fifth, .sixth])
    func exactlyOneOfTwoKeepersYields(formatVersion: FormatVersion) {
        let filling = settled.filling(ReplicaID(4), for: ReplicaID(1))
        for one in filling.owners {
            for other in filling.owners where other != one {
                #expect(
                    filling.worker(one, yieldsTo: other, at: formatVersion)
                        != filling.worker(other, yieldsTo: one, at: formatVersion))
            }
        }
        #expect(filling.worker(ReplicaID(3), yieldsTo: ReplicaID(2), at: formatVersion))
    }

    @Test func onlyANewOwnerThatIsBeingFilledTakesOverEarly() {
        let new = ReplicaID(4)
        let filling = settled.filling(new, for: ReplicaID(2))
        let usual = settled.takeOverDelay(of: ReplicaID(3), at: .sixth)
        #expect(filling.takeOverDelay(of: new, at: .sixth) < usual)
        #expect(filling.takeOverDelay(of: new, at: .fifth) == usual)
        #expect(filling.takeOverDelay(of: ReplicaID(3), at: .sixth) == usual)
        #expect(filling.switched().takeOverDelay(of: new, at: .sixth) == usual)
    }

    @Test func ownersThatStayComeFirstFromTheSixthLevel() {
        let filling = settled.filling(ReplicaID(4), for: ReplicaID(1))
        #expect(antiEntropy(filling, .fifth, up: [1, 2, 3, 4]) == [1])
        #expect(antiEntropy(filling, .sixth, up: [1, 2, 3, 4]) == [2])
        #expect(antiEntropy(filling, .sixth, up: [1, 4]) == [1])
        #expect(antiEntropy(filling, .sixth, up: [4]) == [4])
    }
}
