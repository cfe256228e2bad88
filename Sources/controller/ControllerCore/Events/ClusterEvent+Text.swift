// The wording of events. Nothing parses it: change it freely, then run `make golden`.

import KVBase

extension ClusterEvent {
    /// The event's text for the log. Callers may append more.
    var text: String {
        switch self {
        case .nodeAdmitted(let node, let id, let address, let isNew):
            "admitted \(isNew ? "new node" : "node") \(id) \(node) at \(address)"
        case .nodeSuspect(let node, let reason): "\(node) is suspect: \(reason)"
        case .nodeDown(let node, let silenceMs): "\(node) is down: no heartbeat for \(silenceMs) ms"
        case .nodeUp(let node): "\(node) sends heartbeats again"
        case .nodeRemoved(let node, let id): "\(node) (node \(id)) was removed from the cluster"
        case .maintenanceStarted(let node, let duration):
            "\(node) is in maintenance for \(duration)"
        case .maintenanceEnded(let node, let reason): "\(node) left maintenance: \(reason)"
        case .weightChanged(let node, let from, let to):
            "the weight of \(node) is \(to) now, was \(from): set by the operator"
        case .settingChanged(let name, let from, let to, let isDefault):
            "\(name) is \(to)\(isDefault ? " (the default)" : "") now, was \(from): set by the operator"
        // Follows the list of new leaders.
        case .leadersChanged(let from, let reason):
            (from.isEmpty ? "" : " instead of \(from)") + (reason.isEmpty ? "" : " (\(reason))")
        case .shardSplit(let shard, let upper, let key):
            "shard \(shard) was split at \(key): shard \(upper) starts at that key"
        case .shardsMerged(let shard, let upper, _): "shard \(upper) was merged into shard \(shard)"
        case .shardHandedOver(let shard, let from, let to, let epoch, let isRollback):
            "group \(from) handed shard \(shard) \(isRollback ? "back" : "over") to group \(to) "
                + "(epoch \(epoch))"
        case .replicaReplaced(let group, let from, let to):
            from == to
                ? "the replica of group \(group) on \(to) was rebuilt"
                : "the replica of group \(group) moved from \(from) to \(to)"
        case .replicaAdded(let group, let node): "group \(group) has a new replica on \(node)"
        case .quorumRecovered(let group, let left, let wanted, _):
            "group \(group) was recovered from quorum loss with \(left) of \(wanted) replicas"
        case .tableRestored(let table): "table \(table) was restored"
        case .finding(let code, let message): "\(code): \(message)"
        case .alert(let name, let summary): "\(name): \(summary)"
        // The code that logs one of these supplies the text.
        case .plain: ""
        }
    }
}
