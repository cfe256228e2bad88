// The recovered metadata as records, with every counter above what can have been issued.

import ControllerCore
import KVBase
import SecurityCore
import ShardCore

extension MetadataRecovery {
    func result(
        _ cluster: UInt64, _ older: [MetadataRecord], _ revision: Revision
    ) -> RecoveredMetadata {
        var transaction = MetadataTransaction()
        let term = nextTerm()
        transaction.put(StoreKey.cluster) { $0.write(cluster) }
        transaction.put(StoreKey.term) {
            $0.write(term)
            $0.write("restore")
        }
        let ids = nextIDs()
        transaction.put(ids)
        transaction.put(StoreKey.nextOperation) { $0.write(nextOperation) }
        transaction.put(StoreKey.restored) {
            $0.write(ids.node)
            $0.write(clock)
        }
        for node in nodes.elements { transaction.put(node) }
        for group in groups.elements {
            transaction.put(group)
            putNomination(of: group, into: &transaction)
        }
        for table in tables.elements { transaction.put(table) }
        for shard in shards.elements {
            transaction.put(shard)
            quorumGroups[shard.group]?.putOwners(of: shard.id, into: &transaction)
        }
        for operation in operations {
            transaction.put(StoreKey.operation(operation.id)) { operation.encode(into: &$0) }
        }
        for former in former {
            transaction.put(StoreKey.former(former.operation)) { former.encode(into: &$0) }
        }
        for replica in retired.elements { transaction.put(replica) }
        let marker = FormatVersionMarker(
            formatVersion: formatVersion.rawValue, version: request.version)
        transaction.put(FormatVersionMarker.key) { $0.writeRaw(marker.encode()) }
        if let security {
            transaction.put(StoreKey.security) { security.encode(into: &$0) }
        }
        for holder in revoked {
            transaction.put(StoreKey.identity(holder.identity)) { holder.encode(into: &$0) }
        }
        transaction.changes += settings.map {
            .put(key: StoreKey.setting($0.name), value: Bytes($0.text.utf8), lease: .none)
        }
        putDecisions(into: &transaction)
        putAudit(into: &transaction)
        var records = transaction.changes.compactMap { change -> MetadataRecord? in
            guard case .put(let key, let value, _) = change else { return nil }
            return MetadataRecord(
                key: key, value: value, createRevision: revision, modRevision: revision,
                lease: .none)
        }
        records += older.filter(isKept).map { record in
            MetadataRecord(
                key: record.key, value: record.value, createRevision: revision,
                modRevision: revision, lease: .none)
        }
        records.sort { compareBytes($0.key, $1.key) < 0 }
        return RecoveredMetadata(
            cluster: cluster, revision: revision, records: records, controllerTerm: term,
            findings: findings, nodes: nodes.count, groups: groups.count,
            unconfirmed: known.elements.filter { !$0.isConfirmed }.map(\.id), tables: tables.count,
            shards: shards.count,
            moves: operations.count { $0.origin == "restore" && !$0.isFinished },
            security: security)
    }

    /// Sets the data backup's retention to its maximum, ten years. Nodes do not know the former value, and with the
    /// default the first controller would immediately delete older backups.
    mutating func keepDataBackup() {
        let (name, longest) = (RuntimeSetting.dataBackupKeep.name, "3650d")
        settings.append((name, longest))
        observe(
            "changed",
            "\(name) is \(longest), so that nothing is deleted from a data backup. Set it again: "
                + "kvctl config set \(name) TIME")
    }

    /// The highest format version in the saved metadata or on any node, and at least `lowest`. The saved metadata may
    /// predate an upgrade.
    private var formatVersion: FormatVersion {
        inventories.compactMap { FormatVersion(stored: $0.formatVersion) }.reduce(
            base.formatUpgrade.formatVersion
        ) {
            max($0, $1)
        }
    }

    /// Whether a record of the saved metadata is copied unchanged. That applies to what nodes cannot report, such as
    /// settings, quotas and the audit log, but not to an upgrade that was in progress, or to the lost controllers' own
    /// state under `controller/`.
    private func isKept(_ record: MetadataRecord) -> Bool {
        let key = record.key
        if [FormatUpgrade.sinceKey, FormatUpgrade.closingKey].contains(key) { return false }
        if revoked.contains(where: { StoreKey.identity($0.identity) == key }) { return false }
        let number = StoreKey.number(of: key)
        if key.starts(with: StoreKey.historyPrefix) { return shards[ShardID(number)] != nil }
        if key.starts(with: StoreKey.heldPrefix), released.contains(NodeID(number)) { return false }
        let ofNodes = [StoreKey.heldPrefix, StoreKey.weightPrefix, StoreKey.maintenancePrefix]
        if ofNodes.contains(where: { key.starts(with: $0) }) { return nodes[NodeID(number)] != nil }
        let known = [
            StoreKey.settingPrefix, StoreKey.decisionPrefix, StoreKey.auditPrefix,
            StoreKey.tokenPrefix, StoreKey.identityPrefix, StoreKey.quotaPrefix,
        ]
        return known.contains { key.starts(with: $0) }
    }

    private func nextTerm() -> Term {
        let seen =
            inventories.map(\.controllerTerm.rawValue)
            + inventories.map {
                $0.mapRevision.rawValue >> 32
            }
        return Term(max(base.term.rawValue, copyTerm.rawValue, seen.max() ?? 0) + Self.termJump)
    }

    /// Returns the next ID to issue: at least `step` above `seen`, and above IDs that were issued after an earlier
    /// restore but left no trace, such as a dropped table's. The number of earlier restores is derived from the
    /// controller term, to which each adds `termJump`.
    private func jump(_ step: UInt32, from seen: UInt32) -> UInt32 {
        let restores = min(nextTerm().rawValue / Self.termJump - 1, Self.restoresMax)
        return max(seen, UInt32(restores) * step) + step
    }

    /// The cap on the number of earlier restores that `jump` takes into account. It keeps 32-bit IDs far from overflow.
    private static let restoresMax: UInt64 = 500

    private func nextIDs() -> IDAllocators {
        var next = ids
        next.node = jump(Self.idJump, from: max(next.node, (nodes.last?.id.rawValue ?? 0) + 1))
        // The ids of what is left out must not be reused either.
        let held = inventories.flatMap(\.replicas)
        let lastGroup = (known.elements.map(\.id) + held.map(\.group)).max()
        let lastTable = (tables.elements.map(\.id) + held.flatMap(\.shards).map(\.shard.table))
            .max()
        next.group = jump(Self.idJump, from: max(next.group, (lastGroup?.rawValue ?? 0) + 1))
        next.table = jump(Self.idJump, from: max(next.table, (lastTable?.rawValue ?? 0) + 1))
        var replica: UInt32 = 0
        for inventory in held {
            let members = inventory.voters.map(\.replica) + inventory.learners + [inventory.replica]
            replica = max(replica, members.max()?.rawValue ?? 0)
        }
        for group in groups.elements {
            replica = max(replica, group.group.placements.map(\.replica).max()?.rawValue ?? 0)
        }
        next.replica = jump(Self.idJump, from: max(next.replica, replica + 1))
        return next
    }

    /// Returns the first shard ID that this recovery may issue, well above every shard ID in the saved metadata or on a
    /// node.
    func nextShard() -> UInt32 {
        let known =
            [olderShards.last?.id]
            + inventories.flatMap(\.replicas).map { $0.shards.last?.shard.id }
        let last = known.compactMap { $0?.rawValue }.max() ?? 0
        return jump(Self.shardJump, from: max(ids.shard, last + 1))
    }

    /// Stores a nomination for the group above its highest known term, so that no term is issued twice.
    private func putNomination(
        of record: GroupRecord, into transaction: inout MetadataTransaction
    ) {
        let id = record.group.id
        let stored = base.nominations.first { $0.0 == id }?.1.term ?? .none
        let term = max(stored, known[id]?.highestTerm ?? .none)
        guard term != .none, let nominee = record.group.placements.first?.replica else { return }
        let nomination = Nomination(term: term.next(), nominee: nominee)
        transaction.put(StoreKey.nomination(id)) { nomination.encode(into: &$0) }
    }

    /// One line that names the sources of the recovered metadata and counts the findings. It goes into the audit log
    /// and the restore's operation record.
    var summary: String {
        "restored from \(origin) and from the reports of \(plural(inventories.count, "node")): \(plural(findings.count, "finding"))"
    }

    /// Appends entries for the restore itself to the audit log of the saved metadata.
    private func putAudit(into transaction: inout MetadataTransaction) {
        var head = auditHead
        let number = head.next
        for event in [
            AuditEntry.Event.requested(arguments: request.arguments),
            .answered(request: number, isDone: true, text: summary),
        ] {
            let entry = AuditEntry(
                after: head, at: clock, caller: request.caller, address: "no controller",
                verb: request.verb, event: event, hash: request.hash)
            transaction.audit(entry, behind: &head)
        }
        transaction.put(StoreKey.auditHead) { head.encode(into: &$0) }
    }

    private func putDecisions(into transaction: inout MetadataTransaction) {
        var number = base.decisions.last?.number ?? 0
        for operation in operations where ended.contains(operation.id) {
            number += 1
            let decision = Decision(
                number: number, at: clock, nodes: [], group: operation.group,
                operation: operation.id, shard: operation.work?.shard ?? .none,
                text: "operation \(operation.id) \(operation.step.predicate): \(operation.outcome)")
            transaction.put(StoreKey.decision(number)) { decision.encode(into: &$0) }
        }
    }
}
