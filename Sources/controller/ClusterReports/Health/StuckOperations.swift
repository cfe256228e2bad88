// Describes operations to `StuckOperationCheck`, and turns its results into findings.

import AdminAPI
import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension ClusterViews {
    var runningOperations: [StuckOperationCheck.Operation] {
        let open = openOperations
        let paused = open.map(\.record).filter(\.isPaused)
        // A pause also stops an operation's child operations at any depth, and the parents that wait for it.
        let pausedIDs = Set(paused.map(\.id))
        let waiting = Set(paused.flatMap { lineage(of: $0.id) })
        let fullestDisk = controller.nodes.elements.lazy.flatMap(\.disks).map(\.dataBytes).max()
        return open.compactMap { status in
            let record = status.record
            guard record.step != .proposed, !waiting.contains(record.id),
                pausedIDs.isDisjoint(with: lineage(of: record.id)), let view = operation(record.id)
            else { return nil }
            let (activity, groups) = activity(of: record, fullestDiskBytes: fullestDisk ?? 0)
            var progress = [UInt64(record.step.rawValue), record.changedAt]
            // The figures of a waiting operation change with its groups' sizes.
            if case .working = activity {
                progress += [status.reached, status.copied.bytes]
                if view.bytesTotal == nil || record.kind == .backup {
                    progress.append(UInt64(view.percent))
                }
            }
            return StuckOperationCheck.Operation(
                id: record.id.rawValue, parent: record.parent.rawValue, groups: groups,
                activity: activity, progress: progress)
        }
    }

    /// Returns `id` followed by the IDs of its parent operations, with the top-level operation last.
    func lineage(of id: OperationID) -> [OperationID] {
        let parent = controller.records.storedOperation(id)?.record.parent ?? .none
        return parent == .none ? [id] : [id] + lineage(of: parent)
    }

    private func activity(
        of record: OperationRecord, fullestDiskBytes: UInt64
    ) -> (StuckOperationCheck.Operation.Activity, [GroupID]) {
        switch record.kind {
        case .drain, .replaceNode:
            return (.waiting, controller.nodes[record.old.node]?.groups ?? [])
        case .decommission:
            return (.waiting, record.leaving.flatMap { controller.nodes[$0.id]?.groups ?? [] })
        case .rebalance, .alterTables: return (.waiting, [])
        case .split, .move, .merge:
            guard record.step != .forming, let work = record.work else { return (.waiting, []) }
            return (
                .working(unreportedBytes: record.step == .verifying ? work.bytes : 0),
                [work.source, work.target]
            )
        case .replaceReplica, .addReplica:
            let isComparing = controller.records.storedOperation(record.id)?.isComparing == true
            return record.step == .creating
                ? (.waiting, [])
                : (.working(unreportedBytes: isComparing ? fullestDiskBytes : 0), [record.group])
        case .backupData, .verifyData, .restoreTable, .drill:
            // Disks digest and upload in parallel, so the fullest one bounds the time.
            return (.working(unreportedBytes: fullestDiskBytes), [])
        case .verifyTables:
            // It reads at a fraction of the rate of a copy, and waits for the moves of its shards.
            return (.working(unreportedBytes: 4 * fullestDiskBytes), [])
        case .transfer, .backup, .verifyBackup, .restore, .revive, .reconcile, .swapTables:
            return (.working(unreportedBytes: 0), [record.group])
        }
    }

    func stuckFinding(_ id: OperationID, idle: Nanoseconds) -> Finding? {
        guard let status = controller.records.storedOperation(id) else { return nil }
        let record = status.record
        return Finding(
            .operationStuck, .risk, about: [.operation(id)], related: subjects(of: record),
            text:
                "operation \(id) (\(record.kind.displayName)) has made no progress for \(idle.count / 1_000_000_000) s"
                + (status.note.isEmpty
                    ? ", in the step \(record.step.displayName)" : ": \(status.note)"),
            advice: "kvctl ops show \(id); remove the cause, or: kvctl ops cancel \(id)",
            since: wallClock - idle.count / 1_000_000)
    }
}
