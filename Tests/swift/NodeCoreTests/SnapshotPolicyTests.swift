import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

struct SnapshotPolicyTests {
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
        var room = SnapshotCapacity()
        (room.freeBytes, room.reservedBytes, room.oldBytes, room.neededBytes) = (40, 10, 60, 30)
        #expect(room.verdict == .fits)
        room.neededBytes = 60
        #expect(room.verdict == .fitsWithoutOldRecords)
        room.freeBytes = 5
        #expect(room.verdict == .doesNotFit)
        room.engineKeepsSpace = true
        #expect(room.verdict == .fitsWithoutOldRecords)
    }

    @Test(arguments: ["none", "majority", "size", "pause", "another fill", "room"])
    func anObstacleRestartsTheWaitBeforeRecordsAreDropped(obstacle: String) {
        var admission = SnapshotAdmission()
        var firstDrop: UInt64?
        for second: UInt64 in 1...9 {
            let present = second == 3 ? obstacle : "none"
            var lease = SnapshotLease()
            lease.groupBytes = 60 << 20
            lease.hasMajority = present != "majority"
            lease.isSizeComplete = present != "size"
            lease.isPaused = present == "pause"
            var room = SnapshotCapacity()
            room.freeBytes = present == "room" ? 90 << 20 : 40 << 20
            room.oldBytes = 60 << 20
            admission.review(
                lease, room: room, copiedBytes: 0, otherClaims: present == "another fill" ? 1 : 0,
                now: at(second))
            if admission.shouldDropRecords, firstDrop == nil { firstDrop = second }
        }
        let expected: UInt64 = obstacle == "none" ? 4 : 7
        #expect(firstDrop == expected)
    }

    @Test func aCopyWithoutRoomAsksForUnusedSpaceAtOnceAndThenLessOften() {
        var (admission, lease, room) = (SnapshotAdmission(), SnapshotLease(), SnapshotCapacity())
        lease.groupBytes = 60 << 20
        let seconds = (UInt64(1)...50).filter { second in
            room.freeBytes = (3...40).contains(second) ? 40 << 20 : 90 << 20
            admission.review(lease, room: room, copiedBytes: 0, otherClaims: 0, now: at(second))
            return admission.shouldReleaseSpace
        }
        #expect(seconds == [3, 8, 18, 38])
    }

    @Test func aCopyClaimsItsRestAndLeavesOtherClaimsAlone() {
        let unit: UInt64 = 1 << 20
        var (admission, lease, room) = (SnapshotAdmission(), SnapshotLease(), SnapshotCapacity())
        (lease.groupBytes, room.freeBytes) = (60 * unit, 100 * unit)
        admission.review(lease, room: room, copiedBytes: 0, otherClaims: 50 * unit, now: at(1))
        #expect(admission.claimedBytes == 0 && admission.shortage != nil)
        // A new leader has counted nothing yet.
        lease.groupBytes = 0
        admission.review(lease, room: room, copiedBytes: 20 * unit, otherClaims: 0, now: at(2))
        #expect(admission.claimedBytes == 40 * unit)
    }

    @Test func aCopyOfUnknownSizeStopsPullingBeforeTheReservedSpace() {
        var (admission, room) = (SnapshotAdmission(), SnapshotCapacity())
        (room.freeBytes, room.reservedBytes, room.reusableBytes) = (35 << 20, 25 << 20, 36 << 10)
        #expect(!admission.allowsPull(room: room, bufferedBytes: 0))
        admission.review(SnapshotLease(), room: room, copiedBytes: 0, otherClaims: 0, now: at(1))
        #expect(admission.allowsPull(room: room, bufferedBytes: 8 << 20))
        #expect(!admission.allowsPull(room: room, bufferedBytes: 16 << 20))
        room.freeBytes = 25 << 20
        #expect(!admission.allowsPull(room: room, bufferedBytes: 0))
        room.reusableBytes = 100 << 20
        #expect(admission.allowsPull(room: room, bufferedBytes: 0))
    }

    @Test func onlyResponsiveVotersThatAreUpToDateMakeAMajority() {
        let all = (UInt32(1)...5).map { Member(replica: ReplicaID($0), node: NodeID($0)) }
        func renewed(
            _ index: Int, match: UInt64 = 20, silence: UInt64 = 0, outgoing: [Member] = []
        ) -> SnapshotLease {
            var lease = SnapshotLease()
            (lease.leader, lease.floor) = (ReplicaID(1), LogIndex(5))
            lease.renew(
                [.init(member: all[index], match: LogIndex(match), silence: .seconds(silence))],
                in: Membership(voters: Array(all[..<3]), outgoing: outgoing, learners: [all[4]]),
                logStart: LogIndex(10), memoryStart: LogIndex(20))
            return lease
        }
        #expect(renewed(1).hasMajority && renewed(1).floor == LogIndex(10))
        #expect(!renewed(1, match: 19).hasMajority)
        #expect(renewed(1, silence: 2).followers.isEmpty)
        #expect(!renewed(4).hasMajority && renewed(4).followers == [NodeID(5)])
        #expect(!renewed(1, outgoing: [all[0], all[2], all[3]]).hasMajority)
    }

    @Test func aNewReplicaPullsOnlyFromTrustedFollowersAndTheLeader() {
        func sources(trusted: [UInt32]?) -> [UInt32] {
            SnapshotSources.candidates(
                leader: NodeID(1), followers: [NodeID(2), NodeID(3), NodeID(4)],
                trusted: trusted?.map { NodeID($0) }, isNear: { $0 == NodeID(3) }
            ).map(\.rawValue)
        }
        #expect(sources(trusted: nil) == [3, 2, 4, 1])
        #expect(sources(trusted: []) == [1])
        #expect(sources(trusted: [1, 2, 3, 5]) == [3, 2, 1])
    }

    @Test func aLeaderThatIsBeingReplacedIsTheLastResort() {
        var sources = SnapshotSources()
        let chosen = (UInt64(0)...3).map { second in
            let now = Instant.origin + .seconds(second)
            sources.didFail(NodeID(2), after: .zero, now: now)
            return sources.choose(
                from: [NodeID(2), NodeID(1)], staysWithLast: false, avoidsLeader: true, now: now)
        }
        #expect(chosen == [nil, nil, nil, NodeID(1)])
    }

    @Test func suspectVotersTakeTurns() {
        var turns = ResyncTurns()
        func admits(
            _ id: UInt32, of count: UInt32 = 3, majority: Bool = true, at second: UInt64 = 0
        ) -> Bool {
            let voters = (1...count).map { Member(replica: ReplicaID($0), node: NodeID($0)) }
            return turns.admit(
                ReplicaID(id), in: Membership(voters: voters), hasMajority: majority,
                now: .origin + .seconds(second))
        }
        #expect(!admits(2, majority: false))
        #expect(admits(2, of: 2, majority: false))
        #expect(admits(4, majority: false), "a learner")
        #expect(admits(2, at: 10))
        #expect(!admits(3, at: 20))
        #expect(admits(3, at: 30))
        turns.didFinish(ReplicaID(3))
        #expect(admits(2, at: 30))
        let three = Membership(
            voters: (1...3).map { Member(replica: ReplicaID($0), node: NodeID($0)) })
        let revoked = [true, false, false].map {
            turns.revoke(from: ReplicaID(2), in: three, hasMajority: $0)
        }
        #expect(revoked == [false, true, false])
    }

    @Test func onlyUsableRecordsFulfilALease() {
        var (order, lease) = (SnapshotOrder(), SnapshotLease())
        lease.floor = LogIndex(5)
        let applied = LogPosition(index: LogIndex(5), term: Term(1))
        func respond(_ usable: LogPosition?) -> LogPosition? {
            order.receive(lease, from: NodeID(1), usable: usable, now: .origin)
        }
        #expect(respond(nil) == nil)
        order.expire(usable: nil, isLeader: false, now: .origin + .seconds(10))
        #expect(order.needsCopy(at: applied, applied: applied))
        order.expire(usable: nil, isLeader: false, now: .origin + .seconds(11))
        #expect(!order.needsCopy(at: applied, applied: applied))
        #expect(respond(applied) == applied)
        #expect(respond(nil) == applied, "a late repetition")
        #expect(order.current == nil)
    }

    @Test(arguments: [false, true], [UInt64(4), 5])
    func aResyncThatDoesNotFitYieldsToWrites(hasMajority: Bool, applied: UInt64) {
        var (order, lease) = (SnapshotOrder(), SnapshotLease())
        (lease.floor, lease.hasMajority) = (LogIndex(5), hasMajority)
        _ = order.receive(lease, from: NodeID(1), usable: nil, now: at(1))
        let isPostponed = order.postponeResync(applied: LogIndex(applied), now: at(1))
        #expect(isPostponed == (!hasMajority && applied == 5))
        #expect(order.resyncDue == at(isPostponed ? 61 : 0))
    }

    @Test func aFailedSourceIsAvoidedWhileThereAreOthers() {
        let nodes = [NodeID(1), NodeID(2)]
        var sources = SnapshotSources()
        sources.didFail(nodes[0], after: .seconds(5), now: at(10))
        #expect(sources.choose(from: nodes, staysWithLast: false, now: at(20)) == nodes[1])
        #expect(sources.choose(from: [nodes[0]], staysWithLast: false, now: at(10)) == nil)
        #expect(sources.choose(from: [nodes[0]], staysWithLast: false, now: at(11)) == nodes[0])
        sources.didSucceed(nodes[1])
        #expect(sources.choose(from: nodes, staysWithLast: false, now: at(60)) == nodes[0])
        #expect(sources.choose(from: nodes, staysWithLast: true, now: at(60)) == nodes[1])
    }

    @Test func aLargeCopyWaitsLongerBeforeItStartsAgain() {
        var sources = SnapshotSources()
        let responses = zip([0, 1 << 40, 0], [1, 100, 100]).map { bytes, time in
            sources.mustRestart(
                after: .cannotContinue, isAhead: false, hasMajority: true, copiedBytes: bytes,
                now: at(time))
        }
        #expect(responses == [false, false, true])
    }

    @Test(arguments: [false, true], [false, true])
    func aLeaderThatIsBehindEndsOnlyACopyThatItCannotReach(isAhead: Bool, hasMajority: Bool) {
        var sources = SnapshotSources()
        let responses = [at(1), at(100)].map {
            sources.mustRestart(
                after: .behind, isAhead: isAhead, hasMajority: hasMajority, copiedBytes: 0, now: $0)
        }
        #expect(responses == [false, isAhead && !hasMajority])
    }

    @Test func aJournalOutlastsTheRebootOfAMemberOnly() {
        let members = Membership(voters: [Member(replica: ReplicaID(1), node: NodeID(1))])
        var readers = JournalReaders()
        readers.retain(after: LogIndex(9), for: ReplicaID(1), now: at(0))
        readers.retain(after: .none, for: ReplicaID(1), now: at(0))
        readers.retain(after: LogIndex(5), for: ReplicaID(2), now: at(0))
        #expect(readers.oldestPosition == LogIndex(5))
        readers.expire(members, now: at(600))
        #expect(readers.oldestPosition == LogIndex(9))
        readers.expire(members, now: at(1_000))
        #expect(readers.isEmpty)
    }

    @Test func noticesSurviveTheWireAndTruncatedOnesAreRefused() throws {
        var lease = SnapshotLease()
        (lease.id, lease.followers, lease.groupBytes, lease.isPaused) = (7, [NodeID(2)], 9, true)
        let notices: [SnapshotNotice] = [
            .request, .lease(lease), .progress(lease: 7, view: LogIndex(3), bytes: 4),
            .done(lease: 7, position: LogPosition(index: LogIndex(3), term: Term(2))),
            .keepJournal(after: LogIndex(3)), .releaseJournal,
        ]
        for notice in notices {
            let bytes = notice.encoded(target: ReplicaID(5))
            let (target, decoded) = try SnapshotNotice.decode(bytes)
            #expect(target == ReplicaID(5) && decoded == notice)
            #expect(throws: DatabaseError.self) {
                try SnapshotNotice.decode(Bytes(bytes.dropLast()))
            }
        }
    }
}
