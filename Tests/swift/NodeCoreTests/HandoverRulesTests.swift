import KVBase
import ReplicationCore
import ShardCore
import Testing

@testable import NodeCore

@Suite struct HandoverRulesTests {
    private let id = ShardID(1)
    private let source = GroupID(1)
    private let target = GroupID(2)
    private let floor = Sequencer(time: 9, counter: 0, node: NodeID(1))

    private func shard(at epoch: UInt32, in group: GroupID) -> Shard {
        Shard(
            id: id, table: TableID(1), range: .all, group: group, epoch: Epoch(epoch),
            state: .active)
    }

    private var create: LogCommand {
        .createShard(OwnedShard(shard: shard(at: 1, in: source), partitioning: .range))
    }
    private var fence: LogCommand { .shard(.fence(id, Epoch(1), to: target)) }
    private var takeOver: LogCommand {
        .shard(.takeOver(shard(at: 2, in: target), .range, from: source, floor: floor))
    }
    private var activate: LogCommand {
        .shard(.activate(shard(at: 2, in: target), .range, from: source, floor: floor))
    }
    private var decline: LogCommand { .shard(.decline(id, Epoch(2))) }
    private var release: LogCommand { .shard(.releaseHandedOver(id, Epoch(3))) }

    private func state(after commands: LogCommand...) throws -> GroupState {
        var state = GroupState(membership: .empty)
        for command in commands { _ = try state.apply(command, sequencer: .zero) }
        return state
    }

    private func readiness(_ state: GroupState, frozenAt: UInt32? = nil, isAdvancing: Bool = true)
        -> HandoverReadiness
    {
        state.readiness(
            toGive: id, at: Epoch(1), to: target, frozenAt: frozenAt.map { Epoch($0) },
            isAdvancing: isAdvancing)
    }

    @Test func onlyACompleteRangeIsSalvaged() throws {
        let wanted = shard(at: 1, in: source)
        #expect(try state(after: create).completeHolders(of: wanted)?.count == 1)
        #expect(try state().completeHolders(of: wanted) == nil)
        #expect(try state(after: activate).completeHolders(of: shard(at: 2, in: target)) == nil)
        #expect(try state(after: takeOver).completeHolders(of: wanted) == nil)
        var half = wanted
        half.range = KeyRange(start: [], end: [9])
        let partial = try state(after: .createShard(OwnedShard(shard: half, partitioning: .range)))
        #expect(partial.completeHolders(of: wanted) == nil)
    }

    @Test func aRetainedRangeStaysUntilANeighbourOwnsItAtALaterEpoch() throws {
        var retained = RetainedRanges()
        retained.insert(OwnedShard(shard: shard(at: 1, in: source), partitioning: .range))
        var lower = shard(at: 2, in: source)
        lower.range.end = [9]
        retained.remove(lower)
        var upper = shard(at: 1, in: source)
        upper.range.start = [9]
        #expect(retained.covers(upper) && !retained.covers(shard(at: 1, in: source)))
        let decoded = try ByteReader.decode(retained.encoded) { (reader) throws(DatabaseError) in
            try RetainedRanges(from: &reader)
        }
        #expect(decoded == retained)
        var removed: [[KeyRange]] = []
        for command in [create, activate, takeOver] {
            let neighbour = try state(after: command)
            removed.append(retained.remove(replacedIn: neighbour).map(\.shard.range))
        }
        #expect(removed == [[], [], [upper.range]] && retained.isEmpty)
    }

    @Test func aReplicaThatFallsBehindRestartsTheRetention() {
        var clock = RetentionClock()
        let verdicts = [true, false, true, true].enumerated().map { step, isUpToDate in
            clock.observe(
                isUpToDate: isUpToDate, at: .origin + RetentionClock.patience * UInt64(step))
        }
        #expect(verdicts == [false, false, false, true])
    }

    @Test func aShardWithinALargeCommitIsNotSalvaged() throws {
        var locked = try state(after: create)
        _ = locked.apply(CommitStep(.begin(nil), of: 7, in: id, Epoch(1)), sequencer: floor)
        #expect(locked.completeHolders(of: shard(at: 1, in: source)) == nil)
        _ = locked.apply(CommitStep(.abort, of: 7, in: id, Epoch(1)), sequencer: floor)
        #expect(locked.completeHolders(of: shard(at: 1, in: source))?.count == 1)
    }

    @Test func onlyAnAcceptedReactivationUnfencesAShard() throws {
        func reactivate(at epoch: UInt32) -> LogCommand {
            .shard(.activate(shard(at: epoch, in: source), .range, from: .none, floor: .zero))
        }
        let fenced = try state(after: create, fence)
        #expect(fenced.shards(unfencedBy: reactivate(at: 3)).map(\.shard.id) == [id])
        #expect(fenced.shards(unfencedBy: reactivate(at: 7)).isEmpty)
        #expect(fenced.shards(unfencedBy: release).isEmpty)
    }

    @Test func aTakeoverEndsLikeACopyAndTakesRecordsOnce() throws {
        var taken = try state()
        #expect(try taken.apply(takeOver, sequencer: .zero).takenOver?.shard.epoch == Epoch(3))
        #expect(try taken.apply(takeOver, sequencer: .zero) == CommandEffect())
        let copied = try state(
            after: activate, .shard(.advance(id, Epoch(2), from: [], to: nil)),
            .shard(.finish(id, Epoch(2))))
        #expect(taken.shards[id] == copied.shards[id])
        #expect(taken.floor == floor)
    }

    @Test func aTakeoverExcludesADeclineAndACopy() {
        #expect(throws: DatabaseError.self) { try state(after: decline, takeOver) }
        #expect(throws: DatabaseError.self) { try state(after: takeOver, decline) }
        #expect(throws: DatabaseError.self) { try state(after: activate, takeOver) }
    }

    @Test func onlyASourceThatAppliedTheFenceItselfIsReady() throws {
        #expect(try readiness(state()) == .pending)
        #expect(try readiness(state(after: create)) == .pending)
        #expect(try readiness(state(after: create), isAdvancing: false) == .impossible)
        let fenced = try state(after: create, fence)
        #expect(readiness(fenced, frozenAt: 1, isAdvancing: false) == .ready)
        #expect(readiness(fenced) == .impossible)
        #expect(try readiness(state(after: create, fence, release), frozenAt: 1) == .impossible)
        let elsewhere = try state(after: create, .shard(.fence(id, Epoch(1), to: GroupID(3))))
        #expect(readiness(elsewhere, frozenAt: 1) == .impossible)
    }

    @Test func everyOutcomeInTheTargetEndsTheWaitOfTheSource() throws {
        #expect(try !state().hasPassed(Epoch(1), of: id))
        for outcome in [takeOver, activate, decline] {
            #expect(try state(after: outcome).hasPassed(Epoch(1), of: id))
        }
        let dropped = try state(after: takeOver, .dropShard(shard(at: 3, in: target)))
        #expect(dropped.hasPassed(Epoch(1), of: id))
    }

    @Test func aStepIsAloneInItsEntry() throws {
        var queue = RequestQueue()
        let commands = [fence, takeOver, release, decline]
        for command in commands {
            let isTaken = try command.encoded(for: target).withUnsafeBytes {
                HandoverStep(command) == nil
                    ? queue.write($0, keyHash: nil, .noOne) : queue.writeAlone($0, .noOne)
            }
            #expect(isTaken)
        }
        let found = queue.unlogged.indices.map { index in
            let payload = queue.takePayload(of: index, base: floor)
            return LogEntry(term: Term(1), index: LogIndex(1), kind: .command, payload: payload)
                .handoverCommand
        }
        #expect(found == [nil, takeOver, release, nil])
    }

    @Test func waitingLeadersPassTheLeadershipToEveryVoter() {
        let voters = [7, 2, 5].map { ReplicaID($0) }
        let next = voters.map { id in
            HandoverWait.successor(of: id, among: voters.filter { $0 != id })
        }
        #expect(next == [2, 5, 7].map { ReplicaID($0) })
    }

    /// Another survivor may have the records.
    @Test func aLongWaitAloneAllowsNoSalvage() {
        let recovery = Instant.origin + .seconds(600)
        var wait = HandoverWait(since: .origin)
        #expect(!wait.maySalvage(at: recovery))
        wait.didSeeRecovery(at: recovery)
        #expect(!wait.maySalvage(at: recovery + .seconds(29)))
        wait.didSeeRecovery(at: recovery + .seconds(29))
        #expect(wait.maySalvage(at: recovery + .seconds(30)))
    }

    @Test func aReplacementIsNoUnsafeRecovery() {
        func members(_ numbers: UInt32...) -> [Member] {
            numbers.map { Member(replica: ReplicaID($0), node: NodeID($0)) }
        }
        func includesRecovery(_ changes: Membership...) -> Bool {
            let entries = changes.map {
                LogEntry(
                    term: Term(1), index: LogIndex(1), kind: .membership, payload: $0.encoded())
            }
            return HandoverWait.includesRecovery(
                entries, after: Membership(voters: members(1, 2, 3)))
        }
        #expect(
            !includesRecovery(
                Membership(voters: members(1, 2, 3), learners: members(4)),
                Membership(voters: members(1, 2, 4), outgoing: members(1, 2, 3)),
                Membership(voters: members(1, 2, 4))))
        #expect(includesRecovery(Membership(voters: members(1))))
    }
}
