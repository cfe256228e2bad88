// The production `NodeServer` in a simulated process, on simulated disks.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import SimulatedHosts
import SystemdSupport
import Trust

@testable import NodeRuntime

public final class SimulatedNode {
    public let process: SimulatedProcess
    public let disks: [SimulatedDisk]
    public let zone: String

    let host: DaemonHost<NodeServer>
    private let smallLimits: Bool
    /// See `ClusterConfiguration.avoidsLargeCommits`.
    var avoidsLargeCommits = false
    private let invariants: ReplicaInvariants
    private let recorder: Recorder
    private let injected: ReplicaDamage
    private var random: SeededRandom
    /// Of the last incarnation that has ended.
    private var lastView = ClusterView(nil, diskCount: 0)
    /// Some of its durable data was rolled back, corrupted or made to contradict its group on purpose.
    var wasDamaged = false

    /// `directory` holds the small files. With `realEngines` RocksDB and LMDB run there too: a crash
    /// then loses everything since the last checkpoint, and a seed need not repeat exactly.
    public init(
        process: SimulatedProcess, controllers: [SocketAddress], directory: String, disks: Int = 1,
        settings: [String: String] = [:], smallLimits: Bool = false, realEngines: Bool = false,
        invariants: ReplicaInvariants, recorder: Recorder
    ) {
        self.process = process
        self.smallLimits = smallLimits
        self.invariants = invariants
        self.recorder = recorder
        self.disks = (0..<disks).map {
            SimulatedDisk(
                index: $0, path: "\(directory)/disk\($0)", process: process,
                smallLimits: smallLimits, realEngines: realEngines)
        }
        for disk in self.disks { disk.keepsUnrequestedBatches = settings["data-backup.to"] == nil }
        zone = settings["zone"] ?? ""
        random = process.world.random.fork()
        injected = ReplicaDamage(disks: self.disks, keepsEngineCopies: !realEngines)
        var defaults = [
            "name": process.name, "listen.rpc": "\(process.address(port: 7400))",
            "data": self.disks.map(\.path).joined(separator: ","),
            "controllers": controllers.map(\.description).joined(separator: ","),
        ]
        // The scrub of a real engine blocks its thread until the loop grants it bytes.
        if realEngines { defaults["scrub.period"] = "0s" }
        if smallLimits { defaults["log.retain"] = "512" }
        if smallLimits, random.chance(1, in: 2) { defaults["log.spill"] = "0" }
        host = DaemonHost(
            process: process, declarations: NodeMain.settings,
            settings: defaults.merging(settings) { $1 }, recorder: recorder)
        invariants.register(self)
        host.observeLog { [weak self] in self?.checkReplicaStop($0) }
    }

    /// Repair replaces a stopped replica, which would hide a lost log or an entry that cannot be applied.
    private func checkReplicaStop(_ record: LogRecord) {
        guard record.event?.name == LogEvent.replicaStopped.name, !wasDamaged else { return }
        recorder.fail(.replication, "\(process.name) has intact disks, but logged: \(record.words)")
    }

    // MARK: Lifecycle

    public func start() {
        guard !process.isRunning else { return }
        host.start { (daemon) throws(DatabaseError) in
            var settings = try NodeSettings(daemon.settings)
            // Below the minimum of the setting.
            if smallLimits { settings.checkpointBytes = 2_048 << random.below(5) }
            let status = NodeStatus()
            status.register(in: daemon.metrics)
            let server = try NodeServer(
                settings: settings, directories: try DataDirectories(settings.dataDirectories),
                credentials: try Credentials(settings.keyring), loop: daemon.loop,
                log: daemon.log.component("node"),
                metrics: NodeMetrics(daemon.metrics), status: status, environment: makeEnvironment()
            ) { _ in }
            injected.didRecover(server)
            try server.start()
            return server
        }
        // After the host's own handler, which closes a node that has stopped.
        guard let server else { return }
        process.onExit { [self] exit in release(server, hasCrashed: exit == .crashed) }
    }

    /// A power loss.
    public func crash() { host.crash() }

    /// SIGTERM. Returns before the node has stopped.
    public func stop() { host.stop() }

    private func makeEnvironment() -> NodeEnvironment {
        var limits = smallLimits ? .small(&random) : NodeLimits()
        if avoidsLargeCommits { limits.singleCommitBytesMax = NodeLimits().singleCommitBytesMax }
        return NodeEnvironment(
            processors: 2, memoryBytes: 8 << 30, vitals: SimulatedVitals(process),
            limits: limits,
            observer: NodeMonitor(self, invariants: invariants, recorder: recorder)
        ) { [disks] (request, _) throws(DatabaseError) in try disks[request.index].open(request) }
    }

    private func release(_ server: NodeServer, hasCrashed: Bool) {
        lastView = server.context.cluster
        countCoverage(server.metrics)
        if hasCrashed {
            for disk in disks { disk.crash() }
            // Closing frees memory and descriptors, and writes nothing to a failed disk.
            for disk in server.disks {
                disk.didFail = { _ in }
                disk.fail(DatabaseError(.storageFailed, "simulated power loss"))
            }
            server.close()
        }
        for disk in disks { disk.didClose() }
        injected.replaceFailedDisk(of: server)
        server.releaseReplicas()
    }

    private func countCoverage(_ metrics: NodeMetrics) {
        let counters: KeyValuePairs = [
            "snapshots": metrics.snapshotsReceived, "laneReads": metrics.laneReads,
            "readsAhead": metrics.readsAhead, "spilledBytesRead": metrics.spillBytesRead,
            "expiredRecords": metrics.expiredRecords, "hintsDelivered": metrics.hintsDelivered,
            "backupObjects": metrics.backupObjects, "appliedEntries": metrics.appliedEntries,
            "longPrograms": metrics.longPrograms,
        ]
        for (name, counter) in counters { recorder.count("node.\(name)", Int(counter.value)) }
    }

    // MARK: State

    var server: NodeServer? { host.service }

    /// `.none` until it has joined. Known while the node is down, like `formatVersions`.
    public var id: NodeID { (server?.context.cluster ?? lastView).node }
    public var formatVersions: DiskFormatVersions {
        (server?.context.cluster ?? lastView).formatVersions.onDisk
    }

    /// Those of groups with a leader; none while the node is down.
    public var replicas: [ReplicaSummary] {
        server?.replicas.elements.filter(\.isRaftGroup).map(ReplicaSummary.init) ?? []
    }

    /// The memory that is reserved for programs and replies in pieces. Zero at rest.
    public var pieceBytes: Int { server?.context.memory.claimedBytes ?? 0 }

    /// The number of stored parts of large commits, in all replicas. Zero at rest.
    public var commitPartCount: Int {
        var count = 0
        for replica in server?.replicas.elements ?? [] {
            let parts = StorageLayout.range(replica.store.id, .none, .all)
            try? replica.store.engine.scan(parts) { _, _ in
                count += 1
                return true
            }
        }
        return count
    }

    /// Whether a disk has yet to reclaim the space of deleted parts of a large commit.
    public var isReclaimingCommitParts: Bool {
        (server?.replicas.elements ?? []).contains { replica in
            replica.disk.isReclaimPending(
                in: StorageLayout.range(replica.store.id, .none, .all),
                of: replica.store.engineKind)
        }
    }

    /// Requests that a connected router still waits for, and unconfirmed reads. Zero at rest.
    public var pendingRequests: Int {
        guard let server, let monitor = server.observer as? NodeMonitor else { return 0 }
        return monitor.unansweredCount(in: server.sessions) + server.responder.unconfirmed.count
    }

    func hasQuorumReplica(of group: GroupID) -> Bool {
        server?.replicas[group]?.isRaftGroup == false
    }

    /// Nil on a machine whose clocks have stood still, since its lease may overlap another.
    func leaseHolder(of group: GroupID) -> GroupReplica? {
        guard let replica = server?.replicas[group], replica.isLeader, !replica.isFailed,
            !process.clock.wasStopped
        else {
            return nil
        }
        return replica.core.holdsLease(at: process.inspect { replica.context.now })
            ? replica : nil
    }

    // MARK: Faults

    /// The controller has had time to learn that the disk is tight, so the node must get no new replica.
    var isClosedToReplicas = false

    /// Less is free than `disks.reserved`, but writes succeed.
    public var isDiskTight = false {
        didSet {
            for disk in disks { disk.foreignBytes = isDiskTight ? disk.capacity - (4 << 30) : 0 }
        }
    }

    /// Lets other programs use the disks, except for so many bytes.
    public func leaveFree(bytes: UInt64) {
        for disk in disks { disk.foreignBytes = disk.capacity - bytes }
    }

    public var isDiskFull: Bool {
        get { disks[0].device.isFull }
        set { for disk in disks { disk.device.isFull = newValue } }
    }

    public var diskLatencyMax: Nanoseconds {
        get { disks[0].device.latencyMax }
        set { for disk in disks { disk.device.latencyMax = newValue } }
    }

    public func slowDisk(for duration: Nanoseconds) {
        for disk in disks { disk.device.slow(for: duration) }
    }

    public func stallDisk(for duration: Nanoseconds) {
        for disk in disks { disk.device.stall(for: duration) }
    }

    /// Copies what is durable on all disks. The result restores it, while the node is down.
    public func copyDisk() -> () -> Void {
        let (copies, replicas) = (disks.map { $0.copy() }, replicas)
        return { [self] in
            wasDamaged = true
            for (restore, disk) in zip(copies, disks) { restore(disk) }
            for replica in replicas { invariants.forgetPromises(of: replica.id, in: replica.group) }
        }
    }

    /// Crashes the node and restores an older copy of the engine that holds the group. False, without
    /// any effect, if there is no such copy.
    public func rollBackEngine(_ group: GroupID) -> Bool {
        guard let replica = server?.replicas[group],
            let restore = injected.takeEngineCopy(of: replica)
        else { return false }
        wasDamaged = true
        crash()
        restore()
        return true
    }

    /// Stops one replica as a damaged record does, also after each restart.
    public func damage(_ group: GroupID) {
        guard let replica = server?.replicas[group] else { return }
        wasDamaged = true
        process.perform { injected.stop(replica) }
    }

    /// The disk that holds the group fails its checksums or its writes. When the node exits, the disk
    /// is replaced with an empty one.
    public func failDisk(of group: GroupID, byCorruption: Bool) {
        guard let replica = server?.replicas[group] else { return }
        wasDamaged = true
        injected.failDisk(of: replica, byCorruption: byCorruption)
        recorder.count("node.failedDisks")
    }

    var hasFailedDisk: Bool { injected.failedDisk != nil }
    var hasUnrepairedDamage: Bool { injected.isUnrepaired(on: server, invariants) }
}
