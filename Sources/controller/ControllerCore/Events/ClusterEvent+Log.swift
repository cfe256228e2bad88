// What the daemon's log may say about an event. Its readers may have no permission for any key.

import KVBase

extension ClusterEvent {
    /// Whether no text of such an event quotes a key. Operations, rules and findings give hot keys, damaged keys and
    /// shard boundaries as their reasons.
    var isKeyless: Bool {
        switch self {
        case .nodeAdmitted, .nodeSuspect, .nodeDown, .nodeUp, .nodeRemoved, .maintenanceStarted,
            .maintenanceEnded, .weightChanged, .settingChanged, .leadersChanged, .shardHandedOver,
            .replicaReplaced, .replicaAdded, .quorumRecovered, .tableRestored, .alert:
            true
        case .shardSplit, .shardsMerged, .finding: false
        case .plain(let plain): plain.isKeyless
        }
    }

    /// Names the event and its subjects, in place of a text that may quote a key.
    func outline(operation: OperationID, shard: ShardID, group: GroupID) -> String {
        var parts = [EventRecord(self).type]
        if case .finding(let code, _) = self { parts.append(code) }
        if operation != .none { parts.append("operation \(operation)") }
        if shard != .none { parts.append("shard \(shard)") }
        if group != .none { parts.append("group \(group)") }
        return parts.joined(separator: ", ") + ": see kvctl cluster why"
    }
}

extension ClusterEvent.Plain {
    fileprivate var isKeyless: Bool {
        switch self {
        case .nodeDegraded, .nodeHealthy, .nodeRenamed, .nodeUndrained, .spareChanged,
            .probationStarted, .probationEnded, .replicaLostEntries,
            .replicaCaughtUp, .hintedHandoff, .groupDissolved, .controllerActive, .daemonsChanged,
            .upgradeProgress, .settingIgnored, .quotaChanged, .securityChanged, .certificateIssued:
            true
        case .operationStarted, .operationProposed, .operationProgress, .operationPaused,
            .operationResumed, .operationAborting, .operationDone, .operationCancelled,
            .operationFailed, .retainedCopy, .ruleNotice, .refused, .resolved, .other:
            false
        }
    }
}
