// What an entry of the event log is about, for programs. Code branches on this, never on the entry's text.

import KVBase

/// A typed entry of the event log. Case and field names are stored, so they never change.
public enum ClusterEvent: Hashable, Sendable {
    case nodeAdmitted(node: String, id: NodeID, address: String, isNew: Bool)
    case nodeSuspect(node: String, reason: String)
    case nodeDown(node: String, silenceMs: UInt64)
    case nodeUp(node: String)
    case nodeRemoved(node: String, id: NodeID)
    case maintenanceStarted(node: String, duration: String)
    case maintenanceEnded(node: String, reason: String)
    case weightChanged(node: String, from: UInt8, to: UInt8)
    case settingChanged(name: String, from: String, to: String, isDefault: Bool)
    /// Groups have new leaders. `from` names the former leader's node, or is empty if that is unknown or the same node
    /// was re-elected. `reason` may be empty.
    case leadersChanged(from: String, reason: String)
    /// `shard` was split at `key`, where the new shard `upper` begins. `key` is printable, and shortened if long.
    case shardSplit(shard: ShardID, upper: ShardID, key: String)
    case shardsMerged(shard: ShardID, upper: ShardID, key: String)
    case shardHandedOver(shard: ShardID, from: GroupID, to: GroupID, epoch: Epoch, isRollback: Bool)
    case replicaReplaced(group: GroupID, from: String, to: String)
    case replicaAdded(group: GroupID, node: String)
    case quorumRecovered(group: GroupID, left: Int, wanted: Int, isQuorumTable: Bool)
    case tableRestored(table: String)
    case finding(code: String, message: String)
    /// A Prometheus alert is firing. `name` includes the labels, as in `KVNodeDown (instance a:1)`.
    case alert(name: String, summary: String)
    /// An event without fields beyond the nodes, group, shard and operation that every entry has.
    case plain(Plain)

    public enum Plain: String, CaseIterable, Sendable {
        case operationStarted, operationProposed, operationProgress, operationPaused
        case operationResumed, operationAborting, operationDone, operationCancelled, operationFailed
        case nodeDegraded, nodeHealthy, nodeRenamed, nodeUndrained, spareChanged
        case probationStarted, probationEnded
        case replicaLostEntries, replicaCaughtUp, retainedCopy, hintedHandoff, groupDissolved
        case controllerActive, daemonsChanged, upgradeProgress, settingIgnored, quotaChanged
        case securityChanged, certificateIssued, ruleNotice, refused, resolved
        /// The entry was stored without a type, or with one from a later release.
        case other
    }
}
