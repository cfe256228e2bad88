// Operator views of a backup, used by controllers and by tools that read it directly.

import AdminAPI
import KVBase
import MetadataRecovery
import ObjectStore

extension BackupSpanView {
    init(_ span: ClosedRange<Revision>) {
        self.init(from: span.lowerBound.rawValue, to: span.upperBound.rawValue)
    }
}

extension BackupListView {
    public init(_ catalog: BackupCatalog, destination: String) {
        let logs = catalog.logs
        let starts = catalog.snapshots
        var position = 0
        let snapshots = starts.enumerated().map { index, snapshot in
            let next = index + 1 < starts.count ? starts[index + 1].to : nil
            while position < logs.count, logs[position].to <= snapshot.to { position += 1 }
            var view = BackupSnapshotView(
                name: snapshot.text, revision: snapshot.to.rawValue, at: snapshot.at, logs: 0,
                through: snapshot.to.rawValue, throughAt: snapshot.at)
            while position < logs.count, next.map({ logs[position].to <= $0 }) ?? true {
                view.logs += 1
                if logs[position].from.rawValue <= view.through + 1 {
                    view.through = max(view.through, logs[position].to.rawValue)
                    view.throughAt = max(view.throughAt, logs[position].at)
                }
                position += 1
            }
            return view
        }
        self.init(
            destination: destination, objects: catalog.objects.count, snapshots: snapshots,
            spans: catalog.spans.map(BackupSpanView.init), strangers: catalog.strangers)
    }
}

extension BackupContentsView {
    public init(_ state: BackupState, destination: String) throws(DatabaseError) {
        let summary = try MetadataSummary(state.records)
        self.init(
            destination: destination, revision: state.revision.rawValue, at: state.at,
            damaged: state.findings.map(\.text), doubt: state.doubt,
            summary: Summary(
                cluster: summary.cluster, controllerTerm: summary.controllerTerm,
                records: summary.records, nodes: summary.nodes, groups: summary.groups,
                shards: summary.shards, openOperations: summary.openOperations,
                tables: summary.tables.map {
                    TableLine(name: $0.name, id: $0.id, state: $0.state, shards: $0.shards)
                }))
    }
}

extension BackupVerificationView {
    public init(_ result: BackupVerification, destination: String) {
        self.init(
            destination: destination, objects: result.objects, bytes: result.bytes,
            spans: result.spans.map(BackupSpanView.init),
            gaps: result.gaps.map(BackupSpanView.init),
            findings: result.findings.map { BackupFindingView(name: $0.name, problem: $0.problem) })
    }
}

/// Selects a recovery point in a backup.
public enum BackupPoint: Hashable, Sendable {
    case newest
    case revision(Revision)
    /// A time in milliseconds since 1970.
    case time(UInt64)

    /// Parses `newest`, `revision:N` or `time:MILLISECONDS`, as tools send it.
    public init?(_ text: String) {
        let parts = text.split(separator: ":", maxSplits: 1)
        switch (parts.first, parts.count > 1 ? UInt64(parts[1]) : nil) {
        case ("newest", nil) where text == "newest": self = .newest
        case ("revision", let number?): self = .revision(Revision(number))
        case ("time", let number?): self = .time(number)
        default: return nil
        }
    }

    public var text: String {
        switch self {
        case .newest: "newest"
        case .revision(let revision): "revision:\(revision.rawValue)"
        case .time(let time): "time:\(time)"
        }
    }
}

extension BackupArchive {
    /// Rebuilds the metadata state at `recoveryPoint`. `now`, the current time in milliseconds since 1970, serves to
    /// detect revisions that were dated by a clock that was ahead.
    public func state(
        at recoveryPoint: BackupPoint, now: UInt64 = .max,
        progress: (_ done: Int, _ total: Int) -> Void = { _, _ in }
    ) throws(DatabaseError) -> BackupState {
        switch recoveryPoint {
        case .revision(let revision): return try state(at: revision, progress: progress)
        case .time(let time): return try state(asOf: time, now: now, progress: progress)
        case .newest:
            guard let newest = try catalog().newest else {
                throw DatabaseError(
                    .refused, "\(destination.description) holds no snapshot")
            }
            return try state(at: newest, progress: progress)
        }
    }
}
