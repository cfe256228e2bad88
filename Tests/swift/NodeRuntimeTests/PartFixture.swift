// What the parts of a node need, without a node.

import Configuration
import EventLoop
import KVBase
import Metrics
import NodeCore
import RPC
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI
import StorageKit
import SystemdSupport
import TestKit
import Testing

@testable import Daemon
@testable import NodeRuntime

/// A context and one disk with engines in memory. It opens no socket.
final class PartFixture {
    private struct EmptyVolume: Volume {
        var space: (totalBytes: UInt64, freeBytes: UInt64)? { (1 << 40, 1 << 40) }
        var fileSystem: UInt64? { 1 }
        func createReserves(forFileSystemOf total: UInt64) {}
        func removeFirstReserve() {}
        func removeReserves() {}
    }

    let context: NodeContext
    let disk: Disk
    let replicas = ReplicaRegistry<FakeReplica>()
    private let directory = TemporaryDirectory()

    init() throws {
        let loader = SettingsLoader(
            program: "kvnode", version: "", summary: "",
            settings: NodeMain.settings + CommonSettings.all)
        let values = [
            "name": "n1", "data": directory.path, "listen.rpc": "127.0.0.1:7400",
            "controllers": "127.0.0.1:7401",
        ]
        let flags = loader.settings.compactMap { setting in
            values[setting.name].map { "\(setting.flag)=\($0)" }
        }
        let outcome = try loader.load(arguments: ["kvnode"] + flags, environment: [:])
        guard case .settings(let settings) = outcome else {
            throw DatabaseError(.invalidRequest, "the flags are not settings")
        }
        let (loop, metrics) = (try EventLoop(), NodeMetrics(MetricsRegistry()))
        context = NodeContext(
            settings: try NodeSettings(settings), limits: NodeLimits(),
            cluster: ClusterView(nil, diskCount: 1), random: SeededRandom(seed: 1),
            transport: RPCTransport(loop: loop), loop: loop,
            log: Log(program: "test", level: .error, sink: { _ in }).component("node"),
            metrics: metrics, clock: ClusterClock(), memory: NodeMemory(bytesMax: 1 << 30))
        let (log, recovered) = try ReplicatedLog.open(directory: "\(directory.path)/log")
        disk = try Disk(
            index: 0, path: directory.path,
            storage: DiskStorage(
                volume: EmptyVolume(), lsm: MemoryEngine(), btree: MemoryEngine(), log: log,
                recovered: recovered, pacers: nil),
            scrubBytesPerSecond: 1 << 20, grantBytesMax: .max, budget: WorkerBudget(cpu: []),
            metrics: metrics)
        disk.attach(loop)
    }

    deinit {
        context.jobs.close()
        disk.close()
    }

    func addReplica(_ store: ReplicaStore) -> FakeReplica {
        let replica = FakeReplica(store, on: disk)
        replicas.add(replica)
        return replica
    }

    /// Runs the loop, which is possible only once.
    func run(until isDone: @escaping () -> Bool) {
        let (loop, deadline) = (context.loop, context.now + .seconds(60))
        let timer = loop.schedule(after: .zero, repeating: .milliseconds(1)) {
            if isDone() || loop.now > deadline { loop.stop() }
        }
        loop.run()
        timer.cancel()
        #expect(isDone())
    }
}

/// Records what parts ask of a replica.
final class FakeReplica: SnapshotSending, SnapshotReceiving {
    let store: ReplicaStore
    let disk: Disk
    let core: Replica
    var isLeader = true
    var isFailed = false
    let mark = Sequencer.zero
    let lastQueuedEntry = LogIndex(0)
    let needsResync = false
    private(set) var endedSnapshots: [String?] = []

    init(_ store: ReplicaStore, on disk: Disk) {
        (self.store, self.disk) = (store, disk)
        core = Replica(
            group: store.group, id: store.replica, tuning: Tuning(),
            restored: RestoredState(
                hardState: HardState(), applied: LogPosition(), membership: store.state.membership,
                entries: [], compacted: LogPosition()), seed: 1, now: .origin)
    }

    func nodeOf(_ replica: ReplicaID) -> NodeID? { nil }
    func acceptSender(_ replica: ReplicaID, at sender: NodeID) -> Bool { true }
    func step(_ event: ReplicationCore.Event) {}
    func enqueue(unawaited operation: Bytes) {}
    func logMark(_ waiter: Waiter?) {}
    func logExpiry(of routedKey: Bytes, _ hash: UInt64, in owned: OwnedShard, recordBytes: Int) {}

    func logSnapshotStart(to target: ReplicaID, at index: LogIndex) {}
    func snapshotEnded(
        to target: ReplicaID, at position: LogPosition, bytes: UInt64, failure: String?
    ) { endedSnapshots.append(failure) }

    func canInstallSnapshot(at position: LogPosition) -> Bool { true }
    func installSnapshot(
        _ contents: StoreContents, from leader: ReplicaID, then completion: @escaping () -> Void
    ) {}
    func discardSnapshot(in id: StoreID) {}
    func dropRecords(
        of membership: Membership, in id: StoreID, then completion: @escaping () -> Void
    ) {}
}
