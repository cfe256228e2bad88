import KVBase
import ShardCore

/// Decides whether a node may get its name back after a process with other data directories took it. A start on empty
/// directories may mean a lost disk, or just a wrong path, so the new node's claim to the name is reversible.
struct Readmission {
    /// The registration of the node that lost its name and now asks for it back.
    let returning: NodeRegistration
    /// Whether the returning node is still a member of some group.
    let bringsData: Bool
    /// The node that currently has the disputed name.
    let holder: NodeStatus
    let isHolderRunning: Bool
    /// Whether some group would have no live majority without `holder`.
    let isHolderIndispensable: Bool

    /// Why the returning node cannot have its name back, or nil if the two nodes may exchange names.
    var objection: DatabaseError? {
        let other = "node \(holder.record.id)"
        // Two processes cannot listen on one address. Elsewhere, the holder may only be reconnecting.
        let isSameAddress = holder.record.rpcAddress == returning.rpcAddress
        if isHolderRunning || !isSameAddress && holder.health != .down {
            return refusal(
                bringsData
                    ? "keep these data directories, the cluster needs them: stop \(other), or start this node under an unused name"
                    : "its replicas were replaced: stop it, or start it under an unused name")
        }
        if bringsData || holder.groups.isEmpty { return nil }
        // A node without replicas must not displace one that a group depends on. And a
        // forgotten machine must not take the name whenever its successor reboots.
        guard isHolderIndispensable || !isSameAddress else { return nil }
        return refusal(
            "keep these data directories, and start \(other) with its own directories: it holds the current replicas"
        )
    }

    private func refusal(_ advice: String) -> DatabaseError {
        DatabaseError(
            .fenced,
            "node \(returning.node) lost the name \(returning.name) to node \(holder.record.id) at "
                + "\(holder.record.rpcAddress); \(advice)")
    }
}
