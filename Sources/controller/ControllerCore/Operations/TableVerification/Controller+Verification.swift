// Connects a `TableVerification` to the controller: its view of the cluster, its commands and its record.

import KVBase
import ShardCore

extension Controller: VerifiedCluster {
    var verifiableShards: [Shard] { shards.elements.filter { isVerifiable($0.table) } }

    func verifiedShard(_ id: ShardID) -> VerifiedShard? {
        guard let shard = shards[id], isVerifiable(shard.table), let table = tables[shard.table],
            let group = groups[shard.group]
        else { return nil }
        let placements = group.record.placements
        let live = placements.enumerated().compactMap { index, place -> VerifiedShard.Replica? in
            guard let node = nodes[place.node], node.isLive, group.reports[index]?.state == .active
            else { return nil }
            return VerifiedShard.Replica(
                id: place.replica, node: place.node, nodeName: node.record.name,
                incarnation: node.incarnation)
        }
        return VerifiedShard(
            shard: shard, tableName: table.name, liveReplicas: live, replicaCount: placements.count,
            leader: serving(shard.group), appliedIndex: leaderApplied(of: shard.group),
            digests: (shards.digests[id] ?? []).filter {
                $0.group == shard.group && $0.epoch == shard.epoch
            },
            // Pages are read twice, and a busy node reads at a quarter of `scrub.rate`.
            competitor: competitor(for: shard), patience: digestPatience(for: shard) * 4,
            isOfDatabase: table.database != nil)
    }

    private func isVerifiable(_ table: TableID) -> Bool {
        tables[table].map { $0.state == .active && $0.quorum == nil } ?? false
    }

    private func competitor(for shard: Shard) -> OperationID? {
        if let running = operations.working(on: shard.id), running.hasBegun {
            return running.record.id
        }
        let drill = operations.open.first {
            $0.restore?.underWay[shard.id] != nil && !$0.record.isPaused
        }
        return drill?.record.id
            ?? leftovers.former.elements.first { $0.provesOwner == shard.id }?.record.operation
    }
}

extension Controller {
    /// `name`: nil for all tables.
    mutating func beginVerification(
        of name: String?, _ request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        try requireFormatVersion(.shardInspection, for: "table verifications")
        if let running = operations.open.first(where: { $0.record.kind == .verifyTables }) {
            throw isWorkedOn("the tables", running)
        }
        var scope = TableID.none...(tables.elements.map(\.id).max() ?? .none)
        if let name {
            guard let id = tables.id(named: name), tables.isActive(id) else {
                throw DatabaseError(.tableNotFound, "there is no table named \(name.prefix(140))")
            }
            guard isVerifiable(id) else {
                throw DatabaseError(
                    .refused,
                    "table \(name) is a quorum table, whose replicas may differ at any time; "
                        + "anti-entropy compares and repairs them continuously")
            }
            scope = id...id
        }
        var record = OperationRecord(
            id: operations.takeID(), kind: .verifyTables, step: .verifying, group: .none,
            old: .nowhere, new: .nowhere)
        record.verification = VerificationRecord(tables: scope, named: name)
        begin(
            OperationChange(record: record, usesIDs: true), request: request,
            "verifies " + (name.map { "table \($0)" } ?? "all tables"), now: now, into: &effects)
    }

    mutating func pumpVerification(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        var record = status.record
        guard let stored = record.verification else { return }
        var verification = status.verification ?? TableVerification(stored, now: now)
        let actions =
            record.isPaused
            ? verification.suspend(in: self) : verification.advance(in: self, now: now)
        perform(actions, for: &verification, record.id)
        if verification.isComplete {
            perform(verification.suspend(in: self), for: &verification, record.id)
            record.verification = verification.record
            let (step, outcome) = result(of: verification.record)
            finish(OperationChange(record: record), as: step, outcome, now: now, into: &effects)
        } else if let progress = verification.takeRecordToStore(now: now) {
            record.verification = progress
            save(OperationChange(record: record), now: now, into: &effects)
        }
        operations.update(record.id) {
            ($0.verification, $0.note) = (verification, verification.note)
        }
    }

    /// `record` is marked as cancelled and not stored yet.
    mutating func cancelVerification(
        _ record: OperationRecord, now: Instant, into effects: inout ControllerEffects
    ) {
        var record = record
        if var verification = operations[record.id]?.verification {
            perform(verification.suspend(in: self), for: &verification, record.id)
            record.verification = verification.record
        }
        finish(
            OperationChange(record: record), as: .cancelled,
            "stopped by the operator" + (record.verification.map { "; \($0.summary)" } ?? ""),
            now: now, into: &effects)
    }

    private mutating func perform(
        _ actions: [TableVerification.Action], for verification: inout TableVerification,
        _ id: OperationID
    ) {
        for action in actions {
            switch action {
            case .inspect(let shard, let leader):
                let command = outbox.command(
                    leader, .shard(shard.group, .inspect(shard.id, shard.epoch)), .operation(id))
                verification.didSend(command, for: shard.id)
            case .stop(let shard): holdOnAllReplicas(shard.id, of: shard.group)
            case .forget(let command): outbox.forget(command)
            }
        }
    }

    private func result(of work: VerificationRecord) -> (OperationRecord.Step, String) {
        if let name = work.tableName, work.nextTable <= work.lastTable {
            return (.failed, "table \(name) was dropped during the verification")
        }
        let skipped = work.tableName == nil ? tables.elements.count { $0.quorum != nil } : 0
        let remark =
            skipped == 0
            ? "" : "; skipped \(plural(skipped, "quorum table")), which anti-entropy repairs"
        return (work.findings.isEmpty ? .done : .failed, work.summary + remark)
    }
}
