// The parts of a node, each constructed without a node.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import Testing
import Threads
import ValueCore

@testable import NodeRuntime

@Suite struct NodePartTests {
    private let parts: PartFixture
    private let data: StoreFixture
    private let replica: FakeReplica
    private let owned: OwnedShard
    private var context: NodeContext { parts.context }

    init() throws {
        let data = try StoreFixture()
        (parts, self.data) = (try PartFixture(), data)
        try data.write(data.bytes(.put, "a", [1]), at: 2)
        try data.write(data.bytes(.put, "b", [2]), at: 3)
        replica = parts.addReplica(data.store)
        owned = try #require(data.store.state.shards[data.shard.id])
    }

    private func makeMaintenance() -> Maintenance {
        Maintenance(context, replicas: parts.replicas, disks: [parts.disk])
    }

    // MARK: Registry and lifecycle

    @Test func onlyReplicasOfQuorumTablesAreFoundByTheirID() {
        let engine = parts.disk.engine(.lsm)
        let owner = parts.addReplica(
            ReplicaStore(
                GroupID(2), ReplicaID(7),
                StoreContents(id: StoreID(2), state: GroupState(membership: .empty)), in: engine,
                .lsm, changes: EngineChanges(), ranges: RangeStore(StoreID(2), in: engine)))
        #expect(parts.replicas.all.map(\.group) == [GroupID(1), GroupID(2)])
        #expect(parts.replicas[owner: ReplicaID(7)] === owner)
        #expect(parts.replicas[owner: replica.id] == nil)
        parts.replicas.remove(owner)
        #expect(parts.replicas[GroupID(2)] == nil && !parts.replicas.hasOwners)
    }

    @Test func aLateCommandDoesNotCreateARemovedReplica() throws {
        let (replicas, changes) = (GroupReplicas(), EngineChanges())
        let lifecycle = ReplicaLifecycle(
            context, replicas: replicas, disks: [parts.disk], changes: changes,
            garbage: GarbageCollector(),
            backup: BackupAgent(
                context, replicas: replicas, disks: [parts.disk], changes: changes,
                memoryBytes: 1 << 30),
            controllers: ControllerLinks(context), observer: nil
        ) { _, _, _ in preconditionFailure("the replica was created") }
        let command = Waiter(slot: Waiter.commandSlot, generation: 1, token: 1)
        try lifecycle.remove(GroupID(5), ReplicaID(9), because: "test", command)
        // The command ends only once the tombstone is durable.
        #expect(context.takeHeartbeatRequest() == nil)
        var hasEnded = false
        parts.run { [context] in
            if context.takeHeartbeatRequest() != nil { hasEnded = true }
            return hasEnded
        }
        let placement = Placement(replica: ReplicaID(9), node: context.cluster.node, disk: 0)
        let group = Group(id: GroupID(5), engine: .lsm, placements: [placement], state: .active)
        let error = #expect(throws: DatabaseError.self) {
            try lifecycle.createReplica(group, ReplicaID(9), command)
        }
        #expect(error?.code == .fenced && replicas[GroupID(5)] == nil)
    }

    // MARK: Requests

    @Test func aCommandForAnUnknownGroupEndsAtOnce() {
        let (replicas, sessions, vitals) = (GroupReplicas(), RouterSessions(), VitalsProbe())
        let controllers = ControllerLinks(context)
        let quorum = QuorumService(
            context, replicas: replicas, sessions: sessions,
            sizes: makeMaintenance().sizes, archiveReads: ArchiveReads(context, replicas: replicas))
        let intake = RequestIntake(
            context, replicas: replicas, sessions: sessions,
            responder: Responder(
                context, sessions: sessions, controllers: controllers, quorum: quorum,
                observer: nil),
            costs: RequestCosts(
                context, replicas: replicas, sessions: sessions, disks: [], vitals: vitals,
                load: LoadMeter(seed: 1, now: context.now), seed: 1),
            quorum: quorum, disks: [], vitals: vitals,
            readers: Helpers(name: "read", countMax: 0, processors: 1), observer: nil)
        let write = data.bytes(.put, "a", [1])
        intake.carryOut(write, .noOne)
        #expect(!controllers.flush())
        intake.carryOut(write, Waiter(slot: Waiter.commandSlot, generation: 1, token: 1))
        #expect(controllers.flush())
    }

    @Test func aWriteThatWaitedForTheFormerOwnerCountsOnce() throws {
        let costs = RequestCosts(
            context, replicas: GroupReplicas(), sessions: RouterSessions(), disks: [],
            vitals: VitalsProbe(), load: LoadMeter(seed: 1, now: context.now), seed: 1)
        let counter = RequestCounter(of: data.store, costs: costs)
        for flags: OperationFlags in [[], .previousImported] {
            try data.with(data.bytes(.put, "a", [1], flags: flags)) {
                counter.count($0, try data.store.locate($0), .noOne)
            }
        }
        #expect(counter.admittedWrites == 1 && counter.admittedReads == 0)
    }

    // MARK: Maintenance

    @Test func onlyALeaderScansItsShards() {
        let maintenance = makeMaintenance()
        replica.isLeader = false
        maintenance.scanShards()
        #expect(maintenance.sizes.reports.isEmpty)
        replica.isLeader = true
        maintenance.scanShards()
        parts.run {
            maintenance.scanShards()
            return maintenance.sizes.reports[owned.shard.id]?.records == 2
        }
        #expect(maintenance.sizes.changed.contains(owned.shard.id))
    }

    @Test func aDigestIsReportedUntilItsReplicaIsRemoved() throws {
        let digests = ShardDigests(context, replicas: parts.replicas)
        try digests.start(owned, of: replica, checksCollections: false)
        try data.write(data.bytes(.put, "later", [3]), at: 4)
        parts.run { !digests.reports().isEmpty }
        #expect(digests.reports().map(\.records) == [2] && context.takeHeartbeatRequest() == .all)
        parts.replicas.remove(replica)
        #expect(digests.reports().isEmpty)
    }

    @Test func aSweepEndsAndKeepsLiveRecords() throws {
        try data.apply { store in
            store.changes.contents.sweeps = [store.range(of: owned)]
            store.changes.changedSweeps = true
        }
        let sweep = TombstoneSweep(replicas: parts.replicas, jobs: context.jobs)
        sweep.resume(on: parts.disk)
        withExtendedLifetime(sweep) { parts.run { data.store.sweeps.isEmpty } }
        #expect(try data.value(of: "a", at: 9) != nil)
    }

    @Test func garbageWaitsWhileASnapshotIsInstalled() {
        let garbage = GarbageCollector()
        data.store.discard(StoreID(8))
        garbage.add(replica)
        data.store.isSwitching = true
        garbage.step(isBackupRecovering: false)
        #expect(!data.store.garbage.isEmpty)
        data.store.isSwitching = false
        garbage.step(isBackupRecovering: false)
        #expect(data.store.garbage.isEmpty)
    }

    // MARK: Imports and snapshots

    @Test func anImportWithANewEpochCountsFromZero() {
        let progress = ImportProgress(context)
        progress.count(bytes: 10, records: 2, of: owned)
        progress.hold(owned, for: .seconds(3_600))
        #expect(progress.account(of: owned).records == 2 && progress.isHeld(owned.shard.id))
        var later = owned
        later.shard.epoch = owned.shard.epoch.next()
        #expect(progress.account(of: later).records == 0)
        progress.reset()
        #expect(!progress.isHeld(owned.shard.id))
    }

    @Test func aSourceKeepsItsJournalUntilTheTargetReleasesIt() {
        let target = Member(replica: ReplicaID(2), node: NodeID(2))
        let membership = Membership(voters: [target])
        let source = SnapshotSource(of: data.store, on: parts.disk, context)
        source.keepJournal(after: .none, for: target.replica)
        source.tick(context.now, membership: membership)
        #expect(data.store.journal != nil)
        source.release(target.replica)
        source.tick(context.now, membership: membership)
        #expect(data.store.journal == nil && source.isIdle)
    }

    private func makeSnapshots() -> SnapshotTransfers {
        SnapshotTransfers(
            replica, context,
            transfers: Transfers(context, replicas: parts.replicas) { _, _ in nil },
            sizes: makeMaintenance().sizes, otherClaims: { [] })
    }

    @Test func aLeaderEndsTheSnapshotOfAFollowerThatHasLeft() {
        let snapshots = makeSnapshots()
        snapshots.start(for: ReplicaID(2))
        #expect(snapshots.sendingCount == 1)
        parts.run { snapshots.sendingCount == 0 }
        #expect(replica.endedSnapshots == ["the follower has left the group"])
    }
}
