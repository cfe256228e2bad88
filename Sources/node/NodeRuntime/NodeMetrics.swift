// The figures of the data path: what came, how it ended, and where the time went.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import TelemetryCore

/// The node's metrics. Batch sizes have no metric of their own: requests per frame, operations per entry and entries
/// per engine batch are quotients of these counters. Every instrument is thread-safe and takes no lock.
struct NodeMetrics: Sendable {
    let backgroundIO: BackgroundIOMetrics
    let requestFrames: Counter
    let gets: Counter
    let lists: Counter
    let expiredRecords: Counter
    let sweptPages: Counter
    let deadCollections: Gauge
    let longPrograms: Counter
    let abortedPrograms: Counter
    let proposalsCommitted: Counter
    let proposalsRefused: Counter
    let proposalsUnknown: Counter
    let proposedOperations: Counter
    let appliedEntries: Counter
    let engineBatches: Counter
    let engineFileOpens: Counter
    let readsAhead: Counter
    let laneReads: Counter
    let peerMessages: Counter
    let snapshotsSent: Counter
    let snapshotsNotSent: Counter
    let snapshotsReceived: Counter
    let snapshotsNotReceived: Counter
    let snapshotBytesSent: Counter
    let snapshotBytesReceived: Counter
    let spilledBytes: Gauge
    let spillBytesRead: Counter
    let groupQueueFull: Counter
    let copyQueueFull: Counter
    let engineChecksumFailures: Counter
    let logChecksumFailures: Counter
    let networkChecksumFailures: Counter
    let backupObjects: Counter
    let backupBytes: Counter
    let backupFailures: Counter
    let backupPages: Counter
    let backupPageBytes: Counter
    /// The reads served by replicas of quorum tables. The four counters below also concern quorum tables.
    let rangeReads: Counter
    let rangeWrites: Counter
    let rangesRepaired: Counter
    let hintsDelivered: Counter
    let rangeRounds: Counter
    /// The time from proposing an entry to its commit.
    let commitDuration: DurationHistogram
    /// The time to write one batch to an engine.
    let applyDuration: DurationHistogram
    let syncDuration: DurationHistogram
    let checkpointDuration: DurationHistogram
    let peerRoundTrip: DurationHistogram
    let loopWait: DurationHistogram
    let proposeWait: DurationHistogram
    let logWait: DurationHistogram
    let applyWait: DurationHistogram
    /// The counts of leadership gains and losses, indexed by `LeadershipReason`.
    private let leaderChanges: [Counter]
    /// The counts of completed requests, indexed by `RequestKind` and then by `RequestResult`.
    private let requests: [Counter]
    /// The histograms of request latency, indexed by `RequestKind`.
    private let durations: [DurationHistogram]
    private let slow: [Counter]

    init(_ registry: MetricsRegistry) {
        backgroundIO = BackgroundIOMetrics(registry)
        requestFrames = registry.counter(
            "kvnode_request_frames_total", "Request batches (network frames) received from routers."
        )
        requests = RequestKind.allCases.flatMap { kind in
            RequestResult.allCases.map { result in
                registry.counter(
                    "kvnode_requests_total", "Router requests completed.",
                    MetricLabel("op", kind.name), MetricLabel("result", result.name))
            }
        }
        durations = RequestKind.allCases.map {
            registry.histogram(
                "kvnode_request_duration_seconds", "Time from a request's arrival to its response.",
                MetricLabel("op", $0.name))
        }
        slow = RequestKind.allCases.map {
            registry.counter(
                "kvnode_slow_requests_total", "Requests that took longer than slow.request.",
                MetricLabel("op", $0.name))
        }
        gets = registry.counter("kvnode_gets_total", "Records looked up for clients.")
        lists = registry.counter(
            "kvnode_lists_total", "Result pages returned for clients' range scans.")
        abortedPrograms = registry.counter(
            "kvnode_aborted_programs_total",
            "Scripts, commands and transactions that were aborted at a limit, without effect.")
        expiredRecords = registry.counter(
            "kvnode_expired_records_total",
            "Deletions logged for records whose TTL had expired.")
        sweptPages = registry.counter(
            "kvnode_swept_pages_total", "Deletions logged for pages of removed collections.")
        deadCollections = registry.gauge(
            "kvnode_page_sweep_backlog",
            "Removed collections whose pages await deletion, in the shards that this node leads.")
        longPrograms = registry.counter(
            "kvnode_long_programs_total",
            "Evaluations of commands, scripts and transactions on a worker thread.")
        func proposals(_ result: String) -> Counter {
            registry.counter(
                "kvnode_proposals_total",
                "Log entries proposed by leaders on this node, by outcome.",
                MetricLabel("result", result))
        }
        proposalsCommitted = proposals("committed")
        proposalsRefused = proposals("refused")
        proposalsUnknown = proposals("unknown")
        proposedOperations = registry.counter(
            "kvnode_proposed_operations_total", "Writes in the proposed log entries.")
        appliedEntries = registry.counter(
            "kvnode_applied_entries_total", "Log entries applied to storage engines.")
        engineBatches = registry.counter(
            "kvnode_engine_batches_total", "Atomic batches written to storage engines.")
        engineFileOpens = registry.counter(
            "kvnode_engine_file_opens_total", "Times that an LSM table file was opened for reading."
        )
        readsAhead = registry.counter(
            "kvnode_engine_reads_ahead_total",
            "Keys looked up in parallel because many had to be read from disk."
        )
        laneReads = registry.counter(
            "kvnode_lane_reads_total",
            "Read requests served in batches, on one or more threads.")
        peerMessages = registry.counter(
            "kvnode_peer_messages_total", "Replication messages received from other nodes.")
        leaderChanges = LeadershipReason.allCases.map { reason in
            registry.counter(
                "kvnode_leader_changes_total",
                "Times that a replica on this node gained or lost leadership.",
                MetricLabel("reason", reason == .quorumLost ? "quorum_lost" : "\(reason)"))
        }
        func snapshots(_ direction: String, _ result: String) -> Counter {
            registry.counter(
                "kvnode_snapshots_total", "Snapshot transfers that ended.",
                MetricLabel("direction", direction), MetricLabel("result", result))
        }
        snapshotsSent = snapshots("sent", "done")
        snapshotsNotSent = snapshots("sent", "failed")
        snapshotsReceived = snapshots("received", "done")
        snapshotsNotReceived = snapshots("received", "failed")
        func snapshotBytes(_ direction: String) -> Counter {
            registry.counter(
                "kvnode_snapshot_bytes_total", "Bytes of keys and values transferred in snapshots.",
                MetricLabel("direction", direction))
        }
        snapshotBytesSent = snapshotBytes("sent")
        snapshotBytesReceived = snapshotBytes("received")
        spilledBytes = registry.gauge(
            "kvnode_log_spill_bytes",
            "Bytes of log entries kept on disk for replicas that are behind.")
        spillBytesRead = registry.counter(
            "kvnode_log_spill_read_bytes_total",
            "Bytes of log entries read back from disk for lagging followers.")
        func shed(_ reason: String) -> Counter {
            registry.counter(
                "kvnode_requests_shed_total", "Requests refused because a queue was full.",
                MetricLabel("reason", reason))
        }
        groupQueueFull = shed("group_queue")
        copyQueueFull = shed("copy_queue")
        func checksumFailures(_ source: String) -> Counter {
            registry.counter(
                "kvnode_checksum_failures_total", "Checksum verification failures, by source.",
                MetricLabel("source", source))
        }
        engineChecksumFailures = checksumFailures("engine")
        logChecksumFailures = checksumFailures("log")
        networkChecksumFailures = checksumFailures("network")
        backupObjects = registry.counter(
            "kv_data_backup_objects_total",
            "Incremental backup files that this node uploaded to the backup destination.")
        backupBytes = registry.counter(
            "kv_data_backup_bytes_total",
            "Compressed bytes of the uploaded incremental backup files.")
        backupFailures = registry.counter(
            "kv_data_backup_failures_total", "Failed uploads of incremental backup files.")
        backupPages = registry.counter(
            "kv_data_backup_pages_total",
            "Base backup objects uploaded, each a full copy of a key range.")
        backupPageBytes = registry.counter(
            "kv_data_backup_page_bytes_total", "Compressed bytes of the base backup objects.")
        func rangeRequests(_ kind: String) -> Counter {
            registry.counter(
                "kvnode_owner_requests_total",
                "Requests to replicas of quorum tables.", MetricLabel("kind", kind))
        }
        rangeReads = rangeRequests("read")
        rangeWrites = rangeRequests("write")
        rangesRepaired = registry.counter(
            "kvnode_mended_keys_total",
            "Keys of quorum tables repaired because their replicas differed.")
        hintsDelivered = registry.counter(
            "kvnode_hints_delivered_total",
            "Keys of quorum tables delivered by hinted handoff.")
        rangeRounds = registry.counter(
            "kvnode_comparisons_total",
            "Anti-entropy rounds finished for shards of quorum tables.")
        commitDuration = registry.histogram(
            "kvnode_commit_duration_seconds", "Time from proposing a log entry to its commit.")
        applyDuration = registry.histogram(
            "kvnode_apply_duration_seconds",
            "Time to apply one batch of entries to a storage engine.")
        syncDuration = registry.histogram(
            "kvnode_wal_fsync_duration_seconds", "Duration of log syncs, all disks.")
        checkpointDuration = registry.histogram(
            "kvnode_checkpoint_duration_seconds", "Duration of storage engine checkpoints.",
            scale: .maintenance)
        peerRoundTrip = registry.histogram(
            "kvnode_peer_rtt_seconds",
            "Round-trip time of the pings sent to each other node once a second, including"
                + " event loop delay at both ends.")
        func wait(_ stage: String) -> DurationHistogram {
            registry.histogram(
                "kvnode_queue_wait_seconds", "Time spent waiting, by processing stage.",
                MetricLabel("stage", stage))
        }
        loopWait = wait("loop")
        proposeWait = wait("propose")
        logWait = wait("log")
        applyWait = wait("apply")
    }

    /// Counts `count` responses with the same kind, result and duration.
    func count(_ count: Int, _ kind: RequestKind, _ result: RequestResult, took: Nanoseconds) {
        requests[Int(kind.rawValue) * RequestResult.allCases.count + Int(result.rawValue)]
            .increment(by: UInt64(count))
        durations[Int(kind.rawValue)].observe(took, count: UInt64(count))
    }

    /// The cumulative request count, server error count and latency histogram, for telemetry. Requests to replicas of
    /// quorum tables add only to the request count.
    var requestTotals: TelemetryTotals {
        var totals = TelemetryTotals()
        totals.requests = rangeReads.value &+ rangeWrites.value
        let results = RequestResult.allCases
        for (index, counter) in requests.enumerated() {
            totals.requests &+= counter.value
            if results[index % results.count].isServerError { totals.errors &+= counter.value }
        }
        for histogram in durations {
            totals.latencies = zip(totals.latencies, histogram.snapshot().buckets).map { $0 &+ $1 }
        }
        return totals
    }

    func countLeaderChange(_ reason: LeadershipReason) {
        leaderChanges[Int(reason.rawValue)].increment()
    }

    func countSlow(_ kind: RequestKind) { slow[Int(kind.rawValue)].increment() }
}

/// The outcome of a request, as the `result` label of the request metrics names it.
enum RequestResult: UInt8, CaseIterable {
    case ok, condition, invalid, notLeader, stale, unavailable, overloaded, unknown, failed

    var name: String { self == .notLeader ? "not_leader" : "\(self)" }

    /// Whether the request failed because of the server, and not by a client's mistake or a redirection.
    var isServerError: Bool {
        switch self {
        case .ok, .condition, .invalid, .notLeader, .stale: false
        case .unavailable, .overloaded, .unknown, .failed: true
        }
    }

    init(_ code: ErrorCode) {
        switch code {
        case .conditionFailed: self = .condition
        case .invalidRequest, .tooLarge, .tableNotFound, .tableExists, .unauthenticated, .refused,
            .wrongKind, .isTable, .hasPages:
            self = .invalid
        case .notLeader: self = .notLeader
        case .staleEpoch: self = .stale
        case .unavailable, .deadlineExceeded: self = .unavailable
        case .overloaded: self = .overloaded
        case .unknownOutcome: self = .unknown
        case .storageFailed, .fenced, .malformed: self = .failed
        }
    }
}
