// Calls that start operations on replicas, leaders and shards.

import SecurityCore

extension API {
    public struct Replace: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "replace", .operator, .plans, "Replace a node's replicas, in one group or in all")

        public var node: String
        public var group: UInt32?
        /// The target node; by default the controller chooses.
        public var with: String?
        /// Set to true in a saved plan if the controller, not the operator, chose the target node.
        public var chosen: Bool?

        public init(node: String, group: UInt32? = nil, with: String? = nil, chosen: Bool? = nil) {
            self.node = node
            self.group = group
            self.with = with
            self.chosen = chosen
        }
    }

    public struct AddReplica: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "replica.add", .operator, .plans, "Add a replica to an under-replicated group")

        public var group: UInt32
        public var node: String?
        /// Set to true in a saved plan if the controller, not the operator, chose the target node.
        public var chosen: Bool?

        public init(group: UInt32, node: String? = nil, chosen: Bool? = nil) {
            self.group = group
            self.node = node
            self.chosen = chosen
        }
    }

    public struct RecoverGroup: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "group.revive", .admin, .plans,
            "Recover a group from permanent quorum loss; may lose writes")

        public var group: UInt32
        /// The node whose surviving replica the group is recovered from. By default it is the node whose replica has
        /// the longest log.
        public var node: String?

        public init(group: UInt32, node: String? = nil) {
            self.group = group
            self.node = node
        }
    }

    public struct ReleaseGroup: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "group.release", .admin, .changes,
            "Delete the former replicas that were kept for their data")

        public var group: UInt32

        public init(group: UInt32) {
            self.group = group
        }
    }

    public struct Drain: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "drain", .operator, .plans, "Move all replicas off a node")

        public var node: String

        public init(node: String) {
            self.node = node
        }
    }

    public struct EndDrain: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "drain.end", .operator, .changes, "Let a drained node hold replicas again")

        public var node: String

        public init(node: String) {
            self.node = node
        }
    }

    public struct TransferLeader: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "transfer", .operator, .plans, "Transfer a group's leadership to another of its nodes")

        public var group: UInt32
        public var node: String

        public init(group: UInt32, node: String) {
            self.group = group
            self.node = node
        }
    }

    public struct Rebalance: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "rebalance", .operator, .plans, "Balance replicas, load, data and leaders")

        public init() {}
    }

    public struct Split: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "split", .operator, .plans, "Split a shard and move one half")

        public var table: String
        public var shard: UInt32?
        /// The split point: a key, or `hash:N` in a HASH table.
        public var at: String?
        /// Where one half of the split shard moves: a group ID, a `new` group, or `none`. By default the controller
        /// chooses.
        public var to: String?
        /// Set to true in a saved plan if the controller, not the operator, chose the target group.
        public var chosen: Bool?
        /// Copies the records even if both groups are on the same disks, where a handover would need no copy.
        public var copy: Bool?

        public init(
            table: String, shard: UInt32? = nil, at: String? = nil, to: String? = nil,
            chosen: Bool? = nil, copy: Bool? = nil
        ) {
            self.copy = copy
            self.table = table
            self.shard = shard
            self.at = at
            self.to = to
            self.chosen = chosen
        }
    }

    public struct Move: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "move", .operator, .plans, "Move a shard to another group")

        public var shard: UInt32
        /// The target: a group ID or `new`. By default the controller chooses.
        public var to: String?
        /// Set to true in a saved plan if the controller, not the operator, chose the target group.
        public var chosen: Bool?
        /// Copies the records even if both groups are on the same disks, where a handover would need no copy.
        public var copy: Bool?

        public init(shard: UInt32, to: String? = nil, chosen: Bool? = nil, copy: Bool? = nil) {
            self.copy = copy
            self.shard = shard
            self.to = to
            self.chosen = chosen
        }
    }

    public struct Merge: PlannableRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "merge", .operator, .plans, "Merge a shard with the next shard of its table")

        public var shard: UInt32
        /// Copies the records even if both groups are on the same disks, where a handover would need no copy.
        public var copy: Bool?

        public init(shard: UInt32, copy: Bool? = nil) {
            self.copy = copy
            self.shard = shard
        }
    }
}
