import KVBase
import NodeCore
import ReplicationCore
import Testing

struct FillPolicyTests {
    private func at(_ seconds: UInt64) -> Instant { .origin + .seconds(seconds) }

    @Test func rangeSetsAgreeWithSetsOfKeys() {
        var random = SeededRandom(seed: 1)
        func draw() -> (KeyRangeSet, Set<UInt8>) {
            var ranges: [KeyRange] = []
            var keys: Set<UInt8> = []
            for _ in 0..<random.below(5) {
                let start = UInt8(random.below(16))
                let end = start + UInt8(random.below(5))
                ranges.append(KeyRange(start: [start], end: [end]))
                keys.formUnion(start..<end)
            }
            return (KeyRangeSet(ranges), keys)
        }
        func keys(_ set: KeyRangeSet) -> Set<UInt8> {
            Set((UInt8(0)..<24).filter { key in withUnsafeBytes(of: key) { set.contains($0) } })
        }
        for _ in 0..<200 {
            let ((left, leftKeys), (right, rightKeys)) = (draw(), draw())
            #expect(keys(left.union(right)) == leftKeys.union(rightKeys))
            #expect(keys(left.intersection(right)) == leftKeys.intersection(rightKeys))
            #expect(keys(left.subtracting(right)) == leftKeys.subtracting(rightKeys))
            #expect(keys(left.coarsened(toFit: 10)).isSuperset(of: leftKeys))
        }
    }

    @Test func recordsAreDroppedOnlyIfThatMakesEnoughRoom() {
        var room = FillRoom()
        (room.freeBytes, room.reservedBytes, room.oldBytes, room.neededBytes) = (40, 10, 60, 30)
        #expect(room.verdict == .fits)
        room.neededBytes = 60
        #expect(room.verdict == .fitsWithoutOldRecords)
        room.freeBytes = 5
        #expect(room.verdict == .doesNotFit)
        room.engineKeepsSpace = true
        #expect(room.verdict == .fitsWithoutOldRecords)
    }

    @Test func aFailedSourceIsAvoidedWhileThereAreOthers() {
        let nodes = [NodeID(1), NodeID(2)]
        var sources = FillSources()
        sources.didFail(nodes[0], after: .seconds(5), now: at(10))
        #expect(sources.choose(from: nodes, staysWithLast: false, now: at(20)) == nodes[1])
        #expect(sources.choose(from: [nodes[0]], staysWithLast: false, now: at(10)) == nil)
        #expect(sources.choose(from: [nodes[0]], staysWithLast: false, now: at(11)) == nodes[0])
        sources.didSucceed(nodes[1])
        #expect(sources.choose(from: nodes, staysWithLast: false, now: at(60)) == nodes[0])
        #expect(sources.choose(from: nodes, staysWithLast: true, now: at(60)) == nodes[1])
    }

    @Test func aLargeCopyWaitsLongerBeforeItStartsAgain() {
        var sources = FillSources()
        let answers = [
            sources.leaderCannotContinue(copiedBytes: 0, now: at(1)),
            sources.leaderCannotContinue(copiedBytes: 1 << 40, now: at(100)),
            sources.leaderCannotContinue(copiedBytes: 0, now: at(100)),
        ]
        #expect(answers == [false, false, true])
    }

    @Test func aJournalOutlastsTheRebootOfAMemberOnly() {
        let members = Membership(voters: [Member(replica: ReplicaID(1), node: NodeID(1))])
        var readers = JournalReaders()
        readers.keep(after: LogIndex(9), for: ReplicaID(1), now: at(0))
        readers.keep(after: .none, for: ReplicaID(1), now: at(0))
        readers.keep(after: LogIndex(5), for: ReplicaID(2), now: at(0))
        #expect(readers.oldestPosition == LogIndex(5))
        readers.expire(members, now: at(600))
        #expect(readers.oldestPosition == LogIndex(9))
        readers.expire(members, now: at(1_000))
        #expect(readers.isEmpty)
    }

    @Test func noticesSurviveTheWireAndTruncatedOnesAreRefused() throws {
        var lease = FillLease()
        (lease.id, lease.followers, lease.groupBytes, lease.isPaused) = (7, [NodeID(2)], 9, true)
        let notices: [FillNotice] = [
            .request, .lease(lease), .progress(lease: 7, view: LogIndex(3), bytes: 4),
            .done(lease: 7, position: LogPosition(index: LogIndex(3), term: Term(2))),
            .keepJournal(after: LogIndex(3)), .releaseJournal,
        ]
        for notice in notices {
            let bytes = notice.encoded(target: ReplicaID(5))
            let (target, decoded) = try FillNotice.decode(bytes)
            #expect(target == ReplicaID(5) && decoded == notice)
            #expect(throws: DatabaseError.self) { try FillNotice.decode(Bytes(bytes.dropLast())) }
        }
    }
}
