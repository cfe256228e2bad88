import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

private func at(_ key: UInt8) -> CopyPosition { CopyPosition([key]) }

private func advance(_ from: UInt8, _ to: UInt8) -> IngestedRange {
    IngestedRange(
        shard: ShardID(1), epoch: Epoch(2), from: [from], to: at(to), witness: [from],
        basis: LogIndex(3))
}

private let shard = Shard(
    id: ShardID(1), table: TableID(1), range: KeyRange(start: [0], end: nil), group: GroupID(2),
    epoch: Epoch(2), state: .active)

private func importing() throws -> GroupState {
    var state = GroupState(membership: .empty)
    _ = try state.apply(
        ShardCommand.activate(shard, .range, from: GroupID(1), floor: .zero), sequencer: .zero)
    return state
}

private func restarted(_ hints: ImportHints) throws -> ImportHints {
    try ByteReader.decode(hints.stored) { (reader) throws(DatabaseError) in
        try ImportHints(from: &reader)
    }
}

/// A replica whose I/O completes at once. The source has one record of 10 bytes at each key below `records`.
private struct Importer {
    var core = ShardImport<UInt8>(
        OwnedShard(
            shard: shard, partitioning: .range,
            phase: .importing(
                from: .group(GroupID(1)), floor: Sequencer(time: 1, counter: 0, node: NodeID(1)),
                cursor: [0])),
        since: .zero, loggedBytesMax: 10)
    var records: UInt8 = 100
    var sliceBytes = 20
    var refusesSlicesFrom = UInt8.max
    var cursor = at(0)
    var now = Instant.origin
    var checkpoints = 0
    var ingested: [UInt8] = []
    var logged: [UInt8] = []
    var proposals = 0
    var lease: ImportNotice?
    var lastQuery: SliceQuery?

    mutating func lead(isPaused: Bool = false) {
        let voters = (UInt32(1)...3).map { Member(replica: ReplicaID($0), node: NodeID($0)) }
        run(.leader(NodeID(1), Membership(voters: voters), isPaused: isPaused, mayPropose: true))
    }

    mutating func hear(_ node: UInt32, at key: UInt8) {
        let notice = ImportNotice(shard: shard.id, epoch: shard.epoch, content: .progress(at(key)))
        core.receive(notice, from: NodeID(node), now: now)
    }

    mutating func run(_ role: ImportContext.Role = .follower(awaits: nil, term: Term(1))) {
        let context = ImportContext(
            role: role, cursor: cursor, applied: LogIndex(3), hasSpace: true,
            sliceBytes: sliceBytes,
            now: now)
        for _ in 0..<200 {
            for action in core.poll(context) { perform(action) }
        }
    }

    private mutating func perform(_ action: ShardImport<UInt8>.Action) {
        switch action {
        case .pull(let query) where query.from[0] >= refusesSlicesFrom && !query.isForLog:
            core.didExhaustSources()
            core.didFailToPull(retryAt: now)
        case .pull(let query):
            lastQuery = query
            let next = query.from[0] + 1
            var summary = SliceSummary(end: next < records ? at(next) : .end)
            query.from.withUnsafeBytes { summary.count($0, valueBytes: 9, isTombstone: false) }
            core.didPull(query.from, summary)
        case .checkpoint:
            checkpoints += 1
            core.didCheckpoint()
        case .ingest(let blocks):
            #expect(checkpoints == 1)
            ingested += blocks
            core.didIngest()
        case .propose(let blocks, _, _):
            logged += blocks
            proposals += 1
        case .notifyFollowers(let notice): lease = notice
        case .cancel, .notifyLeader: break
        }
    }
}

struct ShardImportTests {
    @Test func aSmallShardGoesThroughTheLog() {
        var leader = Importer(records: 1)
        leader.lead()
        #expect(leader.logged == [0])
        #expect(leader.checkpoints == 0)
        #expect(leader.lease == nil)
    }

    @Test func aLeaderLogsWhatItsSourceRefusesAsSlices() {
        var leader = Importer(sliceBytes: 1, refusesSlicesFrom: 1)
        leader.lead()
        #expect(leader.logged.isEmpty, "the cursor has yet to pass the slice")
        for key: UInt8 in 1...3 {
            leader.cursor = at(key)
            leader.core.didSettleProposal()
            leader.lead()
        }
        #expect(leader.logged == [1, 2, 3])
        leader.run(.follower(awaits: advance(3, 5), term: Term(2)))
        #expect(leader.ingested == [0], "a follower takes only slices")
    }

    @Test(arguments: [false, true]) func aPullForTheLogNoticesARevival(isKnown: Bool) throws {
        var leader = Importer(refusesSlicesFrom: 0)
        if isKnown { leader.core.didSeeRevivedSource() }
        leader.lead()
        let query = try SliceQuery(decoding: #require(leader.lastQuery).encoded())
        #expect(query.isForLog)
        #expect((query.floor == Sequencer.zero) == isKnown)
    }

    @Test(arguments: [false, true]) func aLoggedRevivalOutlastsRestarts(isDropped: Bool) throws {
        var (state, hints) = (try importing(), ImportHints())
        func completes(_ command: LogCommand) throws -> Bool {
            hints = try restarted(hints)
            return hints.trackQuorumRecovery(
                command, effect: try state.apply(command, sequencer: .zero))
        }
        let mark = LogCommand.sourceRevived(shard.id, shard.epoch)
        let last: LogCommand =
            isDropped
            ? .dropShard(shard) : .shard(.advance(shard.id, shard.epoch, from: [5], to: nil))
        let verdicts = try [mark, mark, .ingested(advance(0, 5)), last].map(completes)
        #expect(verdicts == [false, false, false, !isDropped])
        #expect(hints.stored.isEmpty)
        #expect(throws: DatabaseError.self) { try completes(mark) }
    }

    @Test func sourcesAreTriedFromNearToFar() {
        func nodes(replica: UInt32, isLocalFenced: Bool?) -> [UInt32] {
            SliceSources.formerOwners(
                [NodeID(1), NodeID(2), NodeID(3), NodeID(4)],
                for: Member(replica: ReplicaID(replica), node: NodeID(1)),
                isLocalFenced: isLocalFenced, isNear: { $0 == NodeID(4) }
            ).map(\.rawValue)
        }
        #expect(nodes(replica: 3, isLocalFenced: true) == [1, 4, 2, 3])
        #expect(nodes(replica: 3, isLocalFenced: false) == [4, 2, 3, 1])
        #expect(nodes(replica: 4, isLocalFenced: nil) == [4, 3, 2])
    }

    @Test(arguments: [ErrorCode.staleEpoch, .refused, .fenced, .unavailable])
    func aRevivedSourceIsRemembered(code: ErrorCode) {
        var sources = SliceSources()
        let source = SliceSource(group: GroupID(1), node: NodeID(1))
        sources.didFail(source, with: code)
        #expect(sources.choose(from: [source], now: .origin) == nil)
        #expect(!sources.refuseSlices(at: .origin))
        let isRefusal = code == .staleEpoch || code == .refused
        #expect(sources.refuseSlices(at: .origin + .seconds(1)) == isRefusal)
        sources.didSucceed()
        #expect(sources.sawRevivedSource == (code == .staleEpoch))
    }

    @Test func aPartialAdoptionMakesAllButTheReferenceSuspect() throws {
        var (state, later) = (try importing(), shard)
        func verdict(_ command: LogCommand) throws -> Bool? {
            command.makesSuspect(ReplicaID(1), effect: try state.apply(command, sequencer: .zero))
        }
        later.epoch = Epoch(5)
        #expect(try verdict(.shard(.adopt(later, .range, next: .none))) == true)
        later.epoch = Epoch(6)
        #expect(try verdict(.shard(.adopt(later, .range, next: .none))) == nil)
        #expect(try verdict(.resync(reference: ReplicaID(1))) == false)
        #expect(try verdict(.resync(reference: ReplicaID(2))) == true)
    }

    @Test func aLeaderWithoutAMajorityStopsAfterTwoSlices() {
        var leader = Importer()
        leader.lead(isPaused: true)
        #expect(leader.ingested.isEmpty)
        leader.lead()
        leader.now = leader.now + .seconds(60)
        leader.lead()
        #expect(leader.ingested == [0, 1, 2, 3])
        #expect(leader.proposals == 0)
        leader.hear(2, at: 2)
        leader.lead()
        #expect(leader.proposals == 1)
    }

    @Test func aFollowerIsAwaitedWhileItMakesProgress() {
        var leader = Importer()
        leader.lead()
        for second in 0...15 {
            #expect(leader.proposals == 0)
            leader.hear(2, at: 2)
            leader.hear(3, at: second < 5 ? 0 : 1)
            leader.lead()
            leader.now = leader.now + .seconds(1)
        }
        #expect(leader.proposals == 1)
    }

    @Test func aFollowerWithSmallerSlicesReachesTheLeadersFirst() throws {
        var (leader, follower) = (Importer(sliceBytes: 70), Importer())
        leader.lead()
        let lease = try #require(leader.lease)
        follower.core.receive(lease, from: NodeID(1), now: follower.now)
        follower.now = follower.now + .seconds(1)
        follower.run()
        #expect(follower.ingested.isEmpty, "the lease has expired")
        follower.core.receive(lease, from: NodeID(1), now: follower.now)
        follower.run()
        #expect(follower.core.ingested.upperBound == at(7))
    }

    @Test func aRestartedFollowerPullsOnlyWhatItsLogWaitsFor() {
        var follower = Importer()
        follower.run(.follower(awaits: advance(40, 43), term: Term(1)))
        #expect(follower.ingested == [40, 41, 42])
        #expect(follower.core.covers(advance(40, 43), cursor: at(0)))
        #expect(!follower.core.covers(advance(39, 43), cursor: at(0)))
        #expect(!follower.core.covers(advance(40, 44), cursor: at(0)))
    }

    @Test func aRestartedLeaderServesWhatItsLogHasUntilThatIsApplied() throws {
        var state = try importing()
        let query = SliceQuery(
            shard: shard.id, epoch: shard.epoch, from: [0], to: at(5), loggedIn: Term(7))
        #expect(try SliceQuery(decoding: query.encoded()) == query)
        func end(leadsIn term: Term) -> CopyPosition? {
            (try? SliceSelection(query, in: state, ingested: nil, leadsIn: term))?.end
        }
        #expect(end(leadsIn: Term(7)) == at(5))
        #expect(end(leadsIn: Term(8)) == nil)
        _ = try state.apply(LogCommand.ingested(advance(0, 5)), sequencer: .zero)
        #expect(end(leadsIn: Term(7)) == nil)
    }

    @Test func aReversalOmitsRecordsOnlyUpToTheFloorOfTheImport() throws {
        let first = Sequencer(time: 1, counter: 0, node: NodeID(1))
        let second = Sequencer(time: 2, counter: 0, node: NodeID(1))
        var state = GroupState(membership: .empty)
        var hints = ImportHints()
        let activate = ShardCommand.activate(shard, .range, from: GroupID(1), floor: first)
        let fence = ShardCommand.fence(shard.id, shard.epoch, to: GroupID(1))
        for command in [activate, fence, fence] {
            let before = state.shards[shard.id]
            _ = try state.apply(command, sequencer: second)
            hints.didChange(shard.id, from: before, to: state.shards[shard.id])
        }
        func allows(
            _ known: ImportHints, since: Sequencer, isForLog: Bool = false, term: Term = .none
        ) -> Bool {
            let query = SliceQuery(
                shard: shard.id, epoch: Epoch(3), from: [0], to: .end, since: since, loggedIn: term,
                floor: second, isForLog: isForLog)
            return (try? known.checkSince(of: query, in: state)) != nil
        }
        #expect(allows(hints, since: first))
        hints = try restarted(hints)
        #expect(allows(hints, since: first))
        #expect(!allows(hints, since: second))
        #expect(!allows(ImportHints(), since: first))
        #expect(!allows(hints, since: .zero), "the asker may have been revived")
        #expect(allows(ImportHints(), since: .zero, isForLog: true))
        #expect(allows(ImportHints(), since: .zero, term: Term(1)))
    }

    @Test func aSourceThatWasFencedAgainRefusesSlices() throws {
        let (first, second) = (
            Sequencer(time: 1, counter: 0, node: NodeID(1)),
            Sequencer(time: 2, counter: 0, node: NodeID(1))
        )
        var state = GroupState(membership: .empty)
        func refusal(floor: Sequencer) -> ErrorCode? {
            let query = SliceQuery(
                shard: shard.id, epoch: Epoch(3), from: [0], to: .end, floor: floor)
            do throws(DatabaseError) {
                _ = try SliceSelection(query, in: state, ingested: nil, leadsIn: nil)
                return nil
            } catch {
                return error.code
            }
        }
        #expect(refusal(floor: first) == .unavailable, "an empty replica cannot tell")
        _ = try state.apply(
            LogCommand.createShard(OwnedShard(shard: shard, partitioning: .range)), sequencer: first
        )
        _ = try state.apply(
            ShardCommand.fence(shard.id, shard.epoch, to: GroupID(3)), sequencer: second)
        #expect(refusal(floor: first) == .staleEpoch)
        #expect(refusal(floor: second) == nil)
        #expect(refusal(floor: .zero) == nil)
    }

    @Test func anImportThatHasNotBegunIsNotObsolete() throws {
        let (empty, state) = (GroupState(membership: .empty), try importing())
        #expect(!advance(0, 5).isObsolete(in: empty, applied: LogIndex(2)))
        #expect(!advance(0, 5).isObsolete(in: state, applied: LogIndex(4)))
        #expect(advance(0, 5).isObsolete(in: empty, applied: LogIndex(4)))
    }

    @Test func theGateDelaysEverythingFromAnAdvanceOn() throws {
        var writer = ByteWriter()
        writer.write(Sequencer.zero)
        writer.write(UInt32(1))
        writer.writeRaw(
            try LogCommand.ingested(advance(0, 5)).encoded(for: GroupID(2)))
        let payload = writer.take()
        var gate = AppendGate()
        /// How many entries pass. The advance has index 5.
        func send(
            _ indexes: Range<UInt64>, last: UInt64, term: UInt64 = 1, second: UInt64 = 0,
            has: Bool = false
        ) -> Int? {
            let entries = indexes.map {
                LogEntry(
                    term: Term(1), index: LogIndex($0), kind: .command,
                    payload: $0 == 5 ? payload : [])
            }
            let previous = LogPosition(index: LogIndex(indexes.lowerBound - 1), term: Term(1))
            let passed = gate.admit(
                .append(
                    term: Term(term), previous: previous, entries: entries, commit: LogIndex(0)),
                from: ReplicaID(1), term: Term(1),
                last: LogPosition(index: LogIndex(last), term: Term(1)),
                now: Instant.origin + .seconds(second), isIngested: { _ in has })
            guard case .append(_, _, let head, _) = passed else { return nil }
            return head.count
        }
        #expect(send(3..<7, last: 2) == 2)
        #expect(send(7..<9, last: 4) == nil)
        #expect(send(5..<9, last: 4) == nil)
        #expect(gate.blocked?.messages.count == 2)
        #expect(send(5..<5, last: 4) == nil)
        #expect(send(5..<5, last: 4, second: 2) == 0)
        #expect(send(5..<9, last: 4, term: 2) == 0)
        #expect(gate.blocked?.term == Term(2))
        gate.open()
        #expect(send(5..<9, last: 4, has: true) == 4)
        #expect(send(5..<9, last: 6) == 4, "it is in the log already")
    }
}
