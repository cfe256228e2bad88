// The parts of a replica, constructed without a `GroupReplica` or a node.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing
import Threads
import ValueCore
import WireProtocol

@testable import NodeRuntime

@Suite struct ReplicaPartTests {
    private let parts: PartFixture
    private let data: StoreFixture
    private let controllers: ControllerLinks
    private let turns: TurnQueue
    private let intake: RequestIntake
    private let raft: RaftDriver
    private let writes: WritePipeline
    /// Its response asks for a heartbeat, which `hasResponded` observes.
    private let command = Waiter(slot: Waiter.commandSlot, generation: 1, token: 1)

    init() throws {
        let (parts, data) = (try PartFixture(), try StoreFixture())
        let (context, replicas, sessions) = (parts.context, GroupReplicas(), RouterSessions())
        let (controllers, vitals) = (ControllerLinks(context), VitalsProbe())
        let quorum = QuorumService(
            context, replicas: replicas, sessions: sessions,
            sizes: Maintenance(context, replicas: replicas, disks: []).sizes,
            archiveReads: ArchiveReads(context, replicas: replicas))
        let responder = Responder(
            context, sessions: sessions, controllers: controllers, quorum: quorum, observer: nil)
        let costs = RequestCosts(
            context, replicas: replicas, sessions: sessions, disks: [], vitals: vitals,
            load: LoadMeter(seed: 1, now: context.now), seed: 1)
        (self.parts, self.data, self.controllers) = (parts, data, controllers)
        turns = TurnQueue(context.loop, replicas: replicas)
        intake = RequestIntake(
            context, replicas: replicas, sessions: sessions, responder: responder, costs: costs,
            quorum: quorum, disks: [], vitals: vitals,
            readers: Helpers(name: "read", countMax: 0, processors: 1), observer: nil)
        // The core starts empty, like the disk's log.
        raft = RaftDriver(
            data.store, on: parts.disk,
            restored: RestoredState(
                hardState: HardState(), applied: LogPosition(),
                membership: data.store.state.membership,
                entries: [], compacted: LogPosition()), context, responder: responder,
            controllers: controllers, turns: turns, observer: nil)
        writes = WritePipeline(raft, responder: responder, sessions: sessions, costs: costs)
    }

    private func hasResponded() -> Bool { controllers.flush() }

    private func makeReader() -> RecordReader {
        RecordReader(
            raft, writes: writes, responder: intake.responder, sessions: intake.sessions,
            costs: intake.costs)
    }

    private func makeImporter() -> ShardImporter {
        ShardImporter(
            raft, writes: writes, records: makeReader(), intake: intake,
            shardReads: ShardReadServer(parts.context, replicas: intake.replicas))
    }

    @discardableResult
    private func put(_ key: String, _ waiter: Waiter) throws -> Bool {
        try data.with(data.bytes(.put, key, [1])) {
            _ = try data.store.locate($0)
            return try writes.admitWrite($0, waiter)
        }
    }

    @Test func theOnlyVoterCommitsOnceItsLogIsDurable() {
        let raft = raft
        func step(_ event: ReplicationCore.Event) {
            raft.step(event, at: raft.context.now)
            raft.persistAndSend(isAwaited: true)
            _ = raft.finishEffects {}
            raft.disk.submit()
        }
        parts.disk.stageCreation(data.store.group, data.store.replica) { step(.nominate(Term(1))) }
        parts.disk.didBecomeDurable = { _, _, ticket in step(.persisted(ticket)) }
        parts.disk.submit()
        parts.run {
            step(.tick)
            return !raft.backlog.entries.isEmpty
        }
        #expect(raft.isLeader && raft.backlog.entries.map(\.kind) == [.noop] && !turns.isEmpty)
    }

    @Test func aBacklogBeyondItsShareTakesEntriesOnlyWhileItFitsTheBudget() {
        let memory = parts.context.memory
        memory.divideQueueBytes(among: 32)
        let entry = LogEntry(
            term: Term(1), index: LogIndex(1), kind: .command,
            payload: Bytes(repeating: 0, count: 1 << 20))
        let append = Message.append(
            term: Term(1), previous: LogPosition(), entries: [entry], commit: .none)
        let other = NodeMemory.Claim(on: memory, for: 1)
        other.set(to: memory.claimBytesMax - (1 << 20))
        let accepted = (1...3).map { _ in
            raft.backlog.append([entry], at: .origin)
            return raft.accepts(append)
        }
        #expect(accepted == [true, true, false])
        other.set(to: memory.claimBytesMax)
        raft.backlog.didApply(2)
        #expect(raft.accepts(append) && memory.claimedBytes == other.byteCount)
    }

    @Test func loggedWritesCountAgainstTheBudgetUntilTheyEnd() throws {
        let memory = parts.context.memory
        memory.divideQueueBytes(among: 1_000)
        let other = NodeMemory.Claim(on: memory, for: 1)
        other.set(to: memory.claimBytesMax)
        let large = data.bytes(.put, "a", Bytes(repeating: 0, count: 100_000))
        func isRefused() throws -> Bool { try data.with(large) { writes.isLogSaturated($0) } }
        #expect(try !isRefused())
        try writes.enqueue(unawaited: large)
        _ = writes.makePayloads(wallClock: writes.beginTurn())
        writes.didLog(1, from: LogPosition(index: LogIndex(2), term: Term(1)))
        #expect(try isRefused())
        writes.failOrphans()
        #expect(try !isRefused() && other.byteCount == memory.claimedBytes)
    }

    @Test func noOtherNodeMaySendForAMember() {
        #expect(!raft.acceptSender(ReplicaID(1), at: NodeID(2)))
        #expect(raft.acceptSender(ReplicaID(5), at: NodeID(2)))
        #expect(raft.nodeOf(ReplicaID(5)) == NodeID(2))
        #expect(raft.isPlausible(Term(1 << 20)) && !raft.isPlausible(Term(1 << 40)))
    }

    @Test func theWritesOfATurnShareOneEntry() throws {
        try put("a", .noOne)
        try put("b", .noOne)
        let payloads = writes.makePayloads(wallClock: writes.beginTurn())
        #expect(payloads.count == 1 && raft.isDirty)
        #expect(try payloads[0].withUnsafeBytes { try CommandBatch($0).count } == 2)
    }

    @Test func aLoggedWriteOutlivesTheLeadershipForAWhile() throws {
        try put("a", command)
        _ = writes.makePayloads(wallClock: writes.beginTurn())
        writes.didLog(1, from: LogPosition(index: LogIndex(2), term: Term(1)))
        writes.refuseUnlogged()
        writes.didLoseLeadership()
        #expect(!hasResponded() && writes.orphansUntil != .distantFuture)
        writes.failOrphans()
        #expect(hasResponded() && writes.requests.isEmpty)
    }

    @Test func anOrderedReadWaitsOnlyForWritesOfItsKey() throws {
        let reader = makeReader()
        try put("a", .noOne)
        for (key, isImmediate) in [("b", true), ("a", false)] {
            try data.with(data.bytes(.get, key, [])) {
                _ = try reader.read($0, data.store.locate($0), command, isOrdered: true)
            }
            #expect(hasResponded() == isImmediate)
        }
    }

    @Test func aReadOfAnImportingShardWaitsUntilTheLeadershipEnds() throws {
        let importer = makeImporter()
        let importing = OwnedShard(
            shard: data.shard, partitioning: .range,
            phase: .importing(from: .group(GroupID(2)), floor: data.at(1), cursor: []))
        let waits = try data.with(data.bytes(.get, "a", [])) { operation -> [Bool] in
            let owned = try data.store.locate(operation)
            return try [owned, importing].map {
                try importer.waitsForFormerOwner(operation, $0, command)
            }
        }
        #expect(waits == [false, true] && importer.hasFetches && !hasResponded())
        importer.abandon()
        #expect(importer.isIdle && hasResponded())
    }

    @Test func aCommittedBatchReachesTheStoreAndRaisesTheMark() throws {
        let applier = LogApplier(raft, writes: writes, records: makeReader(), intake: intake)
        let store = data.store
        store.begin()
        try data.with(data.bytes(.put, "a", [65])) { try store.apply($0, data.at(5), nil) }
        store.endEntry(at: LogPosition(index: LogIndex(2), term: Term(1)), last: data.at(5))
        try applier.commit()
        #expect(applier.mark == data.at(5) && store.state.applied.index == LogIndex(2))
        #expect(try data.value(of: "a", at: 6) == "A")
    }

    @Test func aMalformedListIsRefused() throws {
        let lists = ListServer(
            raft, writes: writes, records: makeReader(), importer: makeImporter(), intake: intake)
        #expect(throws: DatabaseError.self) {
            try data.with(data.bytes(.list, "", [1])) { try lists.serveList($0, waiter: command) }
        }
    }

    @Test func theSupervisorReportsAFailedDisk() {
        let context = parts.context
        let supervisor = DiskSupervisor(
            context, disks: [parts.disk], replicas: intake.replicas, controllers: controllers,
            backup: BackupAgent(
                context, replicas: intake.replicas, disks: [parts.disk], changes: EngineChanges(),
                memoryBytes: 1 << 30))
        #expect(supervisor.reports.map(\.state) != [.failed])
        parts.disk.fail(DatabaseError(.storageFailed, "test"))
        supervisor.didFail(parts.disk)
        #expect(supervisor.reports.map(\.state) == [.failed])
        #expect(context.takeHeartbeatRequest() == .all)
    }
}
