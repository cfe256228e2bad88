// Whether a node gets its name back after a start on other data directories took it over.

import KVBase
import ShardCore

/// A start on empty directories looks the same after a lost disk and after a wrong path or a missing
/// mount. So the new node gets the name at once, and the change can be reversed.
struct Readmission {
    /// A displaced node, under the name that it asks for.
    let returning: NodeRegistration
    /// The returning node still has a place in some group.
    let bringsData: Bool
    /// The node that has the name now.
    let holder: NodeStatus
    let isHolderRunning: Bool
    /// Some group has no live majority without the holder.
    let isHolderIndispensable: Bool

    /// Nil if the two nodes may exchange their names.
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
