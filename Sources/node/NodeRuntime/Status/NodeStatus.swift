import EventLoop
import KVBase
import LSMEngine
import Metrics
import NodeCore
import RPC
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI
import Synchronization

/// The node's status for metrics and debug pages. The loop publishes it every second, and the admin server's thread reads it.
final class NodeStatus: Sendable {
    struct Snapshot: Sendable {
        var isAdmitted = false
        /// Why the controllers reject this node; nil if it is registered, or none has rejected it.
        var refusal: String?
        /// Why the node has not obtained the certificate that its cluster requires; nil if it has one or needs none.
        var admissionProblem: String?
        /// Why the node's certificate, which is still valid, cannot be renewed.
        var renewalProblem: String?
        /// Whether the node is a spare, which holds no replicas until it is needed.
        var isSpare = false
        var leaders = 0
        var followers = 0
        var learners = 0
        /// The number of replicas of quorum tables.
        var owners = 0
        /// The number of replicas here that do not know their group's leader.
        var leaderless = 0
        var failed = 0
        /// The largest number of committed but unapplied entries of any replica.
        var applyLag: UInt64 = 0
        /// The largest number of entries that any follower lacks, among the groups that this node leads.
        var replicationLag: UInt64 = 0
        var snapshotsInFlight = 0
        /// Payload bytes of log entries held in memory.
        var retainedBytes = 0
        var disks: [DiskStatus] = []
        /// Data directories that could not be opened.
        var lostDisks: [String] = []
        var load = LoadReport(groups: [], shards: [])
        /// The request totals of the busiest groups that this node leads.
        var groups: [LoadMeter.GroupTotals] = []
        var tableTimes = CPUSeries()
        var commandTimes = CPUSeries()
        /// The number of hot-key samples discarded because the key was too long.
        var keysSkipped: UInt64 = 0
        var tables = TableReport()
        /// When this status was published, on the monotonic clock that stops while the machine is suspended.
        var time = Instant.origin
        var replicas: [ReplicaStatus] = []
        var peers: [PeerStatus] = []
        var controllersConnected = 0
        var controllers: [ControllerStatus] = []
        var node = NodeID.none
        var nodes: [Node] = []
        var routers = 0
        /// The number of queued writes and reads that await a response, over all replicas.
        var requestsInFlight = 0
        /// The number of log entries that were proposed here and are not applied yet.
        var proposalsPending = 0
        var readCounts = LSMReadCounts()
        /// The state of the data backup; nil when the node has no destination for one.
        var backup: BackupReport?
    }

    struct ReplicaStatus: Sendable {
        var group: GroupID
        var replica: ReplicaID
        var role: String
        var leader: ReplicaID
        var term: Term
        var last: LogIndex
        var commit: LogIndex
        var applied: LogIndex
        var disk: Int
        var shards: Int
        /// The number of queued writes. `pendingBytes` is the size of those that are not logged yet.
        var writesWaiting: Int
        var readsWaiting: Int
        var pendingBytes: Int
        var retainedBytes: Int
        var snapshotsSending: Int
        var isReceivingSnapshot: Bool
        var service: Service
        var voters: [Member]
    }

    /// Who serves a group, as far as one of its replicas can tell.
    enum Service: Equatable, Sendable {
        case leader(NodeID)
        case nobody
        /// The group belongs to a quorum table, so it has no leader and every replica serves requests.
        case owners
        /// This replica has failed, so it cannot tell who serves the group.
        case unknown
    }

    /// The state of the link to one of the configured controllers.
    struct ControllerStatus: Sendable {
        var address: SocketAddress
        /// The controller's name; nil while there is no connection.
        var name: String?
        /// The controller's admin address; empty if it has none, or there is no connection.
        var admin: String
        /// Whether the admin address uses TLS; nil for a release that does not report it.
        var isSecure: Bool?
        var isRegistered: Bool
        /// When the controller last responded as the active one.
        var heardAt: Instant?
        /// Why the last connection ended.
        var problem: String?
    }

    struct PeerStatus: Sendable {
        var node: NodeID
        var isOpen: Bool
        var sendFailures: UInt64
        var pendingBytes: Int
        var totals: LinkMeter.Totals
    }

    struct DiskStatus: Sendable {
        /// The disk's position in the list of data directories (the setting `data`).
        var index: Int
        var path: String
        var isFailed: Bool
        var isSlow: Bool
        var isFull: Bool
        /// The current latency of a log write.
        var logDelay: Nanoseconds
        var engineDelay: Nanoseconds
        var fileSystem: UInt64
        var totalBytes: UInt64
        var freeBytes: UInt64
        var dataBytes: UInt64
        var inodes: Inodes
        var log: LogStatistics
        var engines: EngineStatistics
        var scrub: DiskScrub
    }

    let clock = ClusterClock()
    private let current = Mutex(Snapshot())
    private let tickCount = Atomic<UInt64>(0)

    /// The number of timer ticks so far. The watchdog reads it to check that the event loop is running.
    var ticks: UInt64 { tickCount.load(ordering: .relaxed) }
    func countTick() { tickCount.wrappingAdd(1, ordering: .relaxed) }

    private let recovery = Mutex(Recovery())

    /// The progress of the recovery at startup.
    private struct Recovery {
        var began = EventLoop.monotonicNow()
        var ended: Instant?
        var done: [UInt64] = []
        var total: [UInt64] = []
    }

    /// Records that `done` of `total` bytes of the log of disk number `disk` have been replayed at startup. `disks` is
    /// the number of disks.
    func recovered(disk: Int, of disks: Int, done: UInt64, total: UInt64) {
        recovery.withLock { recovery in
            if recovery.done.count != disks {
                recovery.done = Array(repeating: 0, count: disks)
                recovery.total = Array(repeating: 0, count: disks)
            }
            recovery.done[disk] = done
            recovery.total[disk] = total
        }
    }

    /// Records that all disks are open and all replicas recovered.
    func endRecovery() { recovery.withLock { $0.ended = EventLoop.monotonicNow() } }

    func publish(_ snapshot: Snapshot) { current.withLock { $0 = snapshot } }
    func read() -> Snapshot { current.withLock { $0 } }

    /// Returns why the node is not ready: it has not been admitted to a cluster, or a disk has failed. Nil if it is
    /// ready.
    func problem() -> String? {
        let snapshot = read()
        if let problem = snapshot.admissionProblem {
            return "waiting to join the cluster: \(problem)"
        }
        if let refusal = snapshot.refusal { return "refused by the controllers: \(refusal)" }
        if !snapshot.isAdmitted { return "not admitted to a cluster yet: no controller answered" }
        if !snapshot.lostDisks.isEmpty || snapshot.disks.contains(where: \.isFailed) {
            return "a disk failed"
        }
        return nil
    }

    func register(in registry: MetricsRegistry) {
        registry.collector("kvnode_groups", .gauge, "Replicas on this node by role.") {
            [self] in
            let snapshot = read()
            return [
                ("leader", snapshot.leaders), ("follower", snapshot.followers),
                ("learner", snapshot.learners), ("leaderless", snapshot.leaderless),
                ("owner", snapshot.owners),
                ("failed", snapshot.failed),
            ].map { role, count in
                MetricSample(labels: [MetricLabel("role", role)], value: Double(count))
            }
        }
        registry.gauge(
            "kvnode_apply_lag_entries",
            "Entries committed and not yet applied: the maximum over the replicas."
        ) { [self] in Double(read().applyLag) }
        registry.gauge(
            "kvnode_replication_lag_entries",
            "Entries that the slowest follower lacks: the maximum over the groups led here."
        ) { [self] in Double(read().replicationLag) }
        registry.gauge("kvnode_snapshots_in_flight", "Snapshots being sent or received.") {
            [self] in Double(read().snapshotsInFlight)
        }
        registry.gauge(
            "kv_data_backup_lag_seconds",
            "Age of the oldest change that this node has yet to back up."
        ) { [self] in
            read().backup.map { backup in
                Double(backup.assignments.map(\.lag.count).max() ?? 0) / 1e9
            }
        }
        registry.gauge(
            "kv_data_backup_held_bytes",
            "Changes in memory that no node is known to have backed up yet."
        ) { [self] in read().backup.map { Double($0.heldBytes) } }
        registry.gauge(
            "kv_data_backup_spooled_bytes",
            "Backup objects buffered on disk until they can be uploaded."
        ) { [self] in read().backup.map { Double($0.spooledBytes) } }
        registry.gauge(
            "kvnode_retained_log_bytes", "Payload bytes of log entries held in memory."
        ) { [self] in Double(read().retainedBytes) }
        registry.gauge(ClusterClock.metricName, ClusterClock.metricHelp) { [clock] in
            clock.offsetSeconds
        }
        registerRecovery(in: registry)
        registerTraffic(in: registry)
        registerCPU(in: registry)
        registerLoad(in: registry)
        registerDisks(in: registry)
    }

    private func registerRecovery(in registry: MetricsRegistry) {
        registry.gauge(
            "kvnode_recovery_progress_ratio",
            "Fraction of the logs replayed at startup; 1 when replay is complete."
        ) { [self] in
            recovery.withLock { recovery in
                guard recovery.ended == nil else { return 1 }
                let total = recovery.total.reduce(0, +)
                return total == 0 ? 0 : Double(recovery.done.reduce(0, +)) / Double(total)
            }
        }
        registry.gauge(
            "kvnode_recovery_duration_seconds",
            "Time that opening the disks and replaying the logs took at the start, so far."
        ) { [self] in
            recovery.withLock { recovery in
                let end = recovery.ended ?? EventLoop.monotonicNow()
                return Double((end - recovery.began).count) / 1e9
            }
        }
    }

    private func registerCPU(in registry: MetricsRegistry) {
        func share(
            _ name: String, _ help: String, _ permille: @escaping @Sendable (NodeVitals) -> UInt32
        ) {
            registry.gauge(name, help) { [self] in
                Double(permille(read().load.vitals ?? NodeVitals())) / 1_000
            }
        }
        share(
            "kvnode_cpu_limit_cores",
            "CPU that requests may use: one core, or the CPU quota if that is less."
        ) { $0.cpuLimit }
        share(
            "kvnode_cpu_demand_ratio",
            "CPU that the node asked for in the last second, as a fraction of what it can get."
        ) { $0.demand }
        share(
            "kvnode_cpu_waiting_ratio",
            "Fraction of the last second in which the event loop waited for a processor."
        ) { $0.waiting }
        share(
            "kvnode_cpu_throttled_ratio",
            "Fraction of the last second's quota periods in which the CPU quota ran out."
        ) { $0.throttled }
        share(
            "kvnode_cpu_stalled_ratio",
            "Fraction of the last second in which the whole process was due to run but did not."
        ) { $0.stalled }
    }

    private func registerTraffic(in registry: MetricsRegistry) {
        registry.gauge("kvnode_requests_in_flight", "Requests awaiting a response.") {
            [self] in Double(read().requestsInFlight)
        }
        registry.gauge(
            "kvnode_proposals_pending", "Log entries proposed here and not yet applied."
        ) { [self] in Double(read().proposalsPending) }
        registry.gauge(
            "kvnode_controllers_connected", "Controllers that this node has a connection to."
        ) { [self] in Double(read().controllersConnected) }
        func perPeer(
            _ name: String, _ help: String, _ count: @escaping @Sendable (PeerStatus) -> UInt64
        ) {
            registry.collector(name, .counter, help) { [self] in
                read().peers.prefix(Self.peersMax).map {
                    MetricSample(
                        labels: [MetricLabel("peer", "\($0.node)")], value: Double(count($0)))
                }
            }
        }
        perPeer(
            "kvnode_peer_send_failures_total",
            "Messages to a node that were dropped: no connection, or too much unsent."
        ) { $0.sendFailures }
        perPeer("kvnode_peer_segments_sent_total", "TCP segments with data sent to a node.") {
            $0.totals.sent
        }
        perPeer(
            "kvnode_peer_segments_lost_total",
            "TCP segments to a node that were retransmitted because they had not arrived."
        ) { $0.totals.lost }
        perPeer(
            "kvnode_peer_interruptions_total",
            "Periods of a second or more in which a node's machine acknowledged nothing."
        ) { $0.totals.interruptions }
        registry.collector(
            "kvnode_peers", .gauge,
            "Other nodes of the cluster by the state of the connection to them."
        ) { [self] in
            let peers = read().peers
            let open = peers.count(where: \.isOpen)
            return [("connected", open), ("lost", peers.count - open)].map { state, count in
                MetricSample(labels: [MetricLabel("state", state)], value: Double(count))
            }
        }
        registry.collector(
            "kvnode_cache_requests_total", .counter,
            "Blocks and records of LSM engines that reads found in the cache, or read from disk."
        ) { [self] in
            let counts = read().readCounts
            return [("hit", counts.hits), ("miss", counts.misses)].map { result, count in
                MetricSample(labels: [MetricLabel("result", result)], value: Double(count))
            }
        }
    }

    /// The most peers that get metric series of their own.
    private static let peersMax = 64

    private func registerDisks(in registry: MetricsRegistry) {
        func family(
            _ name: String, _ type: MetricsRegistry.FamilyType, _ help: String,
            _ value: @escaping @Sendable (DiskStatus) -> Double
        ) {
            registry.collector(name, type, help) { [self] in
                read().disks.map {
                    MetricSample(labels: [MetricLabel("disk", $0.path)], value: value($0))
                }
            }
        }
        registry.collector("kvnode_disk_failed", .gauge, "1 when the data directory failed.") {
            [self] in
            let snapshot = read()
            let states = snapshot.disks.map { ($0.path, $0.isFailed) }
            return (states + snapshot.lostDisks.map { ($0, true) }).map { path, isFailed in
                MetricSample(labels: [MetricLabel("disk", path)], value: isFailed ? 1 : 0)
            }
        }
        family("kvnode_disk_slow", .gauge, "1 while the data directory's disk is slow.") {
            $0.isSlow ? 1 : 0
        }
        family(
            "kvnode_disk_full", .gauge,
            "1 while the data directory is full and accepts only deletions."
        ) { $0.isFull ? 1 : 0 }
        family(
            "kvnode_disk_log_delay_seconds", .gauge,
            "Duration of the latest log write, or the age of the one in progress."
        ) { Double($0.logDelay.count) / 1e9 }
        family(
            "kvnode_disk_engine_delay_seconds", .gauge,
            "Duration of the latest engine read probe, or the age of the one in progress."
        ) { Double($0.engineDelay.count) / 1e9 }
        family("kvnode_disk_size_bytes", .gauge, "Size of the disk's file system.") {
            Double($0.totalBytes)
        }
        family("kvnode_disk_free_bytes", .gauge, "Free bytes of the disk's file system.") {
            Double($0.freeBytes)
        }
        family(
            "kvnode_disk_inodes", .gauge,
            "Inodes of the disk's file system, or 0 if it has no fixed number."
        ) { Double($0.inodes.total) }
        family("kvnode_disk_inodes_free", .gauge, "Free inodes of the disk's file system.") {
            Double($0.inodes.free)
        }
        family("kvnode_wal_written_bytes_total", .counter, "Bytes written to the log.") {
            Double($0.log.bytes)
        }
        family("kvnode_wal_batches_total", .counter, "Writes to the log, one fdatasync each.") {
            Double($0.log.batches)
        }
        family("kvnode_wal_records_total", .counter, "Records written to the log.") {
            Double($0.log.records)
        }
        family("kvnode_wal_sync_seconds_total", .counter, "Time spent in syncs of the log.") {
            Double($0.log.syncNanoseconds) / 1e9
        }
        family(
            "kvnode_wal_queued_bytes", .gauge,
            "Bytes handed to the log's writer and not yet durable."
        ) { Double($0.log.queuedBytes) }
        family(
            "kvnode_unflushed_bytes", .gauge,
            "Bytes applied to the storage engines and not yet checkpointed; durable only in the log."
        ) { Double($0.engines.unflushedBytes) }
        family(
            "kvnode_compaction_pending_bytes", .gauge,
            "Bytes that the LSM engine still has to compact, by its own estimate."
        ) { Double($0.engines.compactionPendingBytes) }
        family(
            "kvnode_compactions_running", .gauge, "LSM compactions in progress."
        ) { Double($0.engines.compactionsRunning) }
        family("kvnode_engine_memory_bytes", .gauge, "Memory of the storage engines.") {
            Double($0.engines.memoryBytes)
        }
        func family(
            _ name: String, _ type: MetricsRegistry.FamilyType, _ help: String, by label: String,
            _ values: @escaping @Sendable (DiskStatus) -> [(String, Double)]
        ) {
            registry.collector(name, type, help) { [self] in
                read().disks.flatMap { disk in
                    values(disk).map { name, value in
                        MetricSample(
                            labels: [MetricLabel("disk", disk.path), MetricLabel(label, name)],
                            value: value)
                    }
                }
            }
        }
        family(
            "kvnode_data_bytes", .gauge, "Bytes of engines and log in the data directory.",
            by: "kind"
        ) { disk in
            let engines = disk.engines.diskBytes
            let live = disk.engines.liveBytesOnDisk
            return [
                ("live", Double(live)), ("garbage", Double(engines - live)),
                ("log", Double(disk.dataBytes - engines)),
            ]
        }
        family(
            "kvnode_write_stall_seconds_total", .counter,
            "Time spent in storage engine write stalls.", by: "reason"
        ) { disk in
            WriteStallReason.allCases.map { reason in
                (reason.name, Double(disk.engines.stallTimes[reason].count) / 1e9)
            }
        }
        family(
            "kvnode_write_stalled", .gauge,
            "1 while a storage engine throttles or stops writes.", by: "state"
        ) { disk in
            [
                ("slowed", disk.engines.isSlowed ? 1 : 0),
                ("stopped", disk.engines.isStopped ? 1 : 0),
            ]
        }
    }
}
