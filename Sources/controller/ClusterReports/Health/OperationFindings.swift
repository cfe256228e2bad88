// Findings about operations.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension ClusterViews {
    func operationFindings() -> [Finding] {
        var findings: [Finding] = []
        var proposals: [OperationID] = []
        for operation in openOperations {
            let record = operation.record
            let show = "kvctl ops show \(record.id)"
            if record.step == .proposed {
                proposals.append(record.id)
            } else if record.isPaused, record.step == .verifying, let shard = record.work?.moving,
                differs(shard)
            {
                findings.add(
                    .replicasDiverged, .critical, about: [.operation(record.id)],
                    related: subjects(of: record),
                    text: "operation \(record.id) is stopped: \(record.outcome)",
                    advice:
                        "keep both groups as they are and find the replica that is wrong; roll back with: kvctl ops cancel \(record.id)"
                )
            } else if record.isPaused {
                findings.add(
                    .operationPaused, .notice, about: [.operation(record.id)],
                    related: subjects(of: record),
                    text:
                        "operation \(record.id) (\(record.kind.displayName)) is paused in the step "
                        + "\(record.step.displayName)",
                    advice: "kvctl ops resume \(record.id), or: kvctl ops cancel \(record.id)")
            } else if record.kind == .decommission,
                openOperations.contains(where: { $0.record.parent == record.id })
            {
                // Its note only reports progress. If the drain is blocked, the drain has the finding.
                continue
            } else if !operation.note.isEmpty, !record.isPeriodicVerification,
                !operation.isDisputed,
                record.work == nil
                    || HealthPolicy.isStepBlocked(since: record.changedAt, now: wallClock)
            {
                findings.add(
                    .operationBlocked, .notice, about: [.operation(record.id)],
                    related: subjects(of: record),
                    text: "operation \(record.id) waits: \(operation.note)",
                    advice: show)
            }
        }
        for former in controller.pendingDeletions.former.elements where !former.note.isEmpty {
            let record = former.record
            guard
                let severity = HealthPolicy.sourceCopy(
                    dueAt: controller.records.releaseTime(of: record),
                    isDisputed: former.isDisputed,
                    now: wallClock)
            else { continue }
            findings.add(
                .sourceCopyRetained, severity,
                about: [.group(record.group), .shard(record.shard)],
                related: [.operation(record.operation)],
                text: "group \(record.group) still has the copy of shard \(record.shard) that "
                    + "operation \(record.operation) left there: \(former.note)",
                advice: former.isDisputed
                    ? "if the replica that differs leads, first: kvctl group transfer-leader GROUP OTHER; then replace it: "
                        + "kvctl replace --group GROUP --replica NODE; the copy is deleted once the others agree"
                    : "kvctl ops show \(record.operation)")
        }
        if let first = proposals.first {
            let list = proposals.map { "\($0)" }.abbreviated(to: 10)
            findings.add(
                .proposalsPending, .notice, related: proposals.map { .operation($0) },
                text:
                    "proposals wait for an operator: operation\(proposals.count == 1 ? "" : "s") "
                    + list,
                advice:
                    "kvctl ops show \(first), then kvctl ops apply \(first) or kvctl ops cancel "
                    + "\(first)")
        }
        return findings + failedDecommissions() + divergedReplicaFindings()
    }

    private func divergedReplicaFindings() -> [Finding] {
        var findings: [Finding] = []
        for diverged in controller.records.divergedReplicas {
            let group = diverged.group
            let names = diverged.nodes.compactMap { controller.nodes[$0]?.record.name }
                .joined(separator: ", ")
            let replace = "kvctl replace --group \(group) --replica NODE"
            var text = "the records of group \(group) on \(names) differ from those of the majority"
            var advice =
                "repair replaces the replica if a node is free; otherwise add one, or: \(replace)"
            if let shard = diverged.disputedShard {
                text =
                    "the replicas of group \(group) on \(names) have different records of shard \(shard), and no majority agrees"
                let blocked = openOperations.first { $0.isDisputed && $0.record.group == group }
                let cancel = blocked.map { "kvctl ops cancel \($0.record.id); then: " } ?? ""
                advice =
                    "start any replica that is down; or give up the one that you distrust: "
                    + cancel + replace
            }
            findings.add(
                .replicasDiverged, .critical, about: [.group(group)],
                related: diverged.nodes.map { subject($0) }, text: text, advice: advice)
        }
        return findings
    }

    /// Reports the decommissions that have failed and left a node with replicas and weight 0. A later decommission of
    /// the node, or a higher weight, ends the finding.
    private func failedDecommissions() -> [Finding] {
        var findings: [Finding] = []
        var seen: Set<NodeID> = []
        for record in controller.storedOperations.lazy.map(\.record).reversed()
        where record.kind == .decommission {
            let left = record.leaving.map(\.id).filter { id in
                seen.insert(id).inserted
                    && controller.nodes[id].map { $0.weight == 0 && !$0.groups.isEmpty } == true
            }
            guard record.step == .failed, !left.isEmpty else { continue }
            findings.add(
                .operationBlocked, .notice, about: [.operation(record.id)],
                related: left.map { subject($0) },
                text: "operation \(record.id) (decommission) has failed: \(record.outcome)",
                advice:
                    "run kvctl node decommission again, or keep the nodes with kvctl node weight")
        }
        return findings
    }

    /// Returns the nodes, group, shard and table that an operation works on.
    func subjects(of record: OperationRecord) -> [Subject] {
        var subjects = [record.old.node, record.new.node].filter { $0 != .none }.map { subject($0) }
        if record.group != .none { subjects.append(.group(record.group)) }
        if let work = record.work {
            subjects.append(.shard(work.shard))
            if let table = controller.tables[work.table] { subjects.append(.table(table.name)) }
        }
        return subjects
    }

    /// Whether replicas reported different digests of the shard at the same log position.
    private func differs(_ shard: ShardID) -> Bool {
        let digests = controller.shards.digests[shard] ?? []
        return digests.contains { one in
            digests.contains { other in
                (one.group, one.epoch, one.index) == (other.group, other.epoch, other.index)
                    && (one.digest, one.records) != (other.digest, other.records)
            }
        }
    }
}
