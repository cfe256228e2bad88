import BackupCore
import EventLoop
import KVBase
import ReplicationCore
import ShardCore
import StorageAPI

/// Collects the changes that replicas apply, and delivers them to the uploader. It exists when the node has a backup
/// destination. Owned by the node's event loop.
final class ChangeCapture {
    /// The bytes of collected changes at which they are delivered to the uploader without waiting for the next tick.
    private static let deliveryBytes = 256 << 10
    static let tickInterval = Nanoseconds.milliseconds(100)

    let uploader: ChangeUploader
    private let changes: EngineChanges
    private let loop: EventLoop
    private var noted: [EngineChanges.RecordedChange] = []
    private var parts: [AppliedChanges.Part] = []
    /// The groups that have installed a snapshot which the uploader's report does not reflect yet.
    private var unreported: [GroupID] = []
    private var minute: UInt64 = 0
    private let completions: Completions
    private(set) lazy var checkpointGate = CheckpointGate(loop) { [unowned self] ends, completion in
        deliver()
        uploader.makeDurable(through: ends, via: completions, then: completion)
    }

    init(
        _ uploader: ChangeUploader, _ changes: EngineChanges, _ loop: EventLoop,
        completions: Completions
    ) {
        self.uploader = uploader
        self.changes = changes
        self.completions = completions
        self.loop = loop
    }

    /// Collects the changes of the engine batch that has just applied `entries`. `changes` must still hold that batch.
    /// `before` is the replica's previous applied position.
    func record(
        _ entries: ArraySlice<LogEntry>, of replica: GroupReplica, behind before: LogPosition
    ) {
        guard let last = entries.last else { return }
        var terms: [LogPosition] = []
        var term = before.term
        for entry in entries where entry.term != term {
            term = entry.term
            terms.append(LogPosition(index: entry.index, term: term))
        }
        // No recovery point may include a large commit before all its records are captured.
        let incomplete = replica.store.firstIncompleteCommit
        let run = GroupRun(
            group: replica.backedUpGroup, before: before, terms: terms, through: last.index,
            mark: incomplete.map { min($0.previous, replica.mark) } ?? replica.mark,
            events: replica.isRaftGroup
                ? changes.events : changes.events.map { $0.inStream(of: replica.id) })
        let start = changes.recorded.isEmpty ? 0 : changes.batch.retainOperations()
        let count = noted.count
        noted += changes.recorded
        parts.append(
            AppliedChanges.Part(
                run: run, start: start, noted: count..<noted.count, floors: changes.recordedFloors))
        if changes.endsSpan || incomplete != nil, replica.isRaftGroup {
            checkpointGate.didApplyShardCommand(in: run.group, through: last.index)
        }
        if changes.batch.retainedByteCount >= Self.deliveryBytes { deliver() }
    }

    /// Records that a replica has skipped the changes up to `position` by installing a snapshot.
    func didInstallSnapshot(of group: GroupID, at position: LogPosition) {
        deliver()
        unreported.append(group)
        uploader.begin(group, at: position, via: completions) { [unowned self] in
            unreported.removeFirst()
        }
    }

    /// The backup's status for a heartbeat. A group that has installed a snapshot is listed at once as lacking changes,
    /// because the controller removes the old replica of a replacement if the new one seems to have all changes.
    var report: BackupReport {
        var report = uploader.current.report
        for group in unreported where !report.lacking.contains(group) {
            report.lacking.append(group)
        }
        return report
    }

    /// Stops capturing a removed replica, after delivering its last changes.
    func forget(_ group: GroupID) {
        deliver()
        uploader.forget(group)
    }

    private func deliver() {
        guard !parts.isEmpty else { return }
        uploader.receive(
            AppliedChanges(
                batches: changes.batch.removeRetained(), noted: noted, parts: parts, time: loop.now)
        )
        (noted, parts) = ([], [])
    }

    /// Delivers the collected changes, and lets the uploader start the work that is due. Call it every `tickInterval`,
    /// and before the uploader closes.
    func tick() {
        deliver()
        uploader.tick(at: loop.now)
    }

    /// Returns whether a new minute has begun since the last call. `wallClock` is in nanoseconds.
    func isFullMinute(_ wallClock: UInt64) -> Bool {
        let now = wallClock / 60_000_000_000
        defer { minute = now }
        return now != minute
    }
}
