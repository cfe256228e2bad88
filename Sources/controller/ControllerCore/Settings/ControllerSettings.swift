// The controller's tunable timeouts and limits.

import KVBase

public struct ControllerSettings: Hashable, Sendable {
    /// This controller's name in logs and in the active controller's lease.
    public var name: String
    /// This program's release version. It is written to the format version marker, which says which release can read
    /// the metadata.
    public var version = ""
    /// The number of groups that are formed when the cluster starts, and again for each further kind of group that a
    /// table needs.
    public var groupsInitial = 2
    /// The number of replicas of a table that does not specify it: 1, 3 or 5.
    public var replicasDefault = 3
    /// How long a node may send no heartbeat before it is suspect. The groups that it leads then get new leaders.
    public var nodeSuspectAfter: Nanoseconds = .milliseconds(600)
    /// A node not heard for this long is down.
    public var nodeDownAfter: Nanoseconds = .seconds(5)

    /// The longest stall of a node's event loop before the node counts as degraded. A disk that its node reports as
    /// slow is degraded too. Neither applies if the other nodes are slow as well.
    public var loopDelayMax: Nanoseconds = .seconds(1)
    /// How long a degraded node must report good health before it counts as recovered. Each relapse doubles the time,
    /// up to a limit.
    public var recoveryTime: Nanoseconds = .seconds(10)
    /// Replicas are replaced after their node or disk has been degraded this long, or ten times as long if it is only
    /// slower than its peers.
    public var degradedAfter: Nanoseconds = .seconds(30)
    /// Whether nodes are compared with their peers, and put on probation when they keep failing.
    public var detectsGrayFailures = true
    /// How long to wait before asking a leader on a degraded node again to transfer its leadership. It exceeds the
    /// replica's own transfer timeout.
    public var moveTimeout: Nanoseconds = .milliseconds(600)
    /// The number of failed leadership transfers away from a degraded node after which the controller holds an election
    /// instead.
    public var moveAttemptsMax = 2

    /// Whether replicas of nodes that stay down are replaced automatically.
    public var repairs = true
    /// How long a node is down before its replicas are replaced.
    public var repairAfter = Nanoseconds.seconds(5)
    /// How long repair waits for a node that is expected back: enough for a server to reboot.
    public var repairGrace: Nanoseconds = .seconds(300)
    /// The most replica copies in the cluster at a time. `DiskCopies` limits them first, except in large clusters.
    public var replacementsMax = 64
    /// The most groups for which one pass of repair searches a target node. Each search scans the shards.
    public var repairSearchesMax = 16
    /// How long a new replica may receive no data before the controller abandons it.
    public var stallTimeout: Nanoseconds = .seconds(30)

    /// Whether a shard that moves between groups on the same disks may be handed over, which changes only its owner and
    /// copies no data. If false, all moves copy.
    public var allowsHandovers = true
    /// The most concurrent shard moves of one group, as source or target.
    public var movesPerGroupMax = 1
    /// The most concurrent shard moves in the cluster.
    public var movesMax = 4
    /// How long a group keeps its copy of a shard that has moved away.
    public var releaseAfter: Nanoseconds = .seconds(60)
    /// How long all daemons must support the next format version before it is finalized.
    public var upgradeAfter: Nanoseconds = .seconds(86_400)
    /// The maximum number of proposed operations that wait for `kvctl ops apply`. The oldest is dropped first.
    public var proposalsMax = 100
    /// The number of live spares that are not used for new groups.
    public var sparesReserved = 1
    /// The request rate, per second, below which a shard's split key is chosen to halve its bytes instead of its load.
    public var splitLoadMin: UInt64 = 50
    /// How long a shard move or restore waits for a progress report from the target group. Without one, the copy may
    /// already be complete, so its verification is attempted.
    public var copySilence: Nanoseconds = .seconds(2)
    /// How long to wait for the digests of a small shard before requesting them again. Each further
    /// wait is twice as long.
    public var digestPatience: Nanoseconds = .seconds(3)
    /// The time between the end of one verification of all tables and the start of the next. Zero starts none.
    public var verifyPeriod: Nanoseconds = .seconds(7 * 86_400)

    /// How long after the first node registers the initial groups are formed, so that they can spread over later nodes.
    public var formationDelay: Nanoseconds = .seconds(2)
    /// The initial groups are formed earlier if there are enough nodes, and none has registered for this long.
    public var formationQuiet: Nanoseconds = .milliseconds(500)
    /// The longest expected time between heartbeats. A peer's report that a node is unreachable
    /// counts only once its heartbeat is overdue.
    public var heartbeatDue: Nanoseconds = .milliseconds(200)
    /// How long a nominated replica has to become leader before the controller nominates again.
    public var nominationTimeout: Nanoseconds = .milliseconds(400)
    /// The maximum number of unapplied log entries for a preferred leader candidate. A replica with more is nominated
    /// only when no other can be.
    public var unappliedMax: UInt64 = 1_000
    /// How long the controller waits before it nominates a leader for a group that lost its leader without a failure,
    /// as in a leadership transfer or the group's own election.
    public var leaderlessGrace: Nanoseconds = .milliseconds(400)
    /// After a controller failover, nodes have this long to reconnect before their leaders are replaced.
    public var takeOverGrace: Nanoseconds = .seconds(2)
    /// A command to a node is sent again if no outcome has arrived after this time.
    public var commandTimeout: Nanoseconds = .seconds(1)
    /// A command that a node has refused is sent again after this time.
    public var commandRetryDelay: Nanoseconds = .milliseconds(50)
    /// The most shard commands in flight per group.
    public var shardCommandsMax = 64
    /// A table request fails with `.unavailable` after this time, although the creation or drop continues.
    public var requestDeadline: Nanoseconds = .seconds(10)
    /// Leaders are moved for balance only after this long without a change of leaders or nodes.
    public var rebalanceAfter: Nanoseconds = .seconds(10)
    /// Time between two leader moves for balance.
    public var rebalanceInterval: Nanoseconds = .seconds(1)
    /// The most tables in the cluster, including those being created or dropped.
    public var tablesMax = Limits.tablesMax
    /// The limit on the total size of a new table's split points.
    public var splitBytesMax = Limits.splitBytesMax
    /// The size limit of one metadata record, if the metadata store has one.
    public var recordBytesMax = Int.max
    /// The most changes in one transaction that deletes the records of a dropped table.
    public var deletionsMax = 8_192
    /// How long a table drop waits for the table's groups to confirm it, before it is acknowledged anyway. This is
    /// longer than a leader change, and shorter than clients wait.
    public var dropPatience: Nanoseconds = .seconds(3)
    /// The limit on each queue of waiting requests, such as table requests or security requests.
    public var requestsWaitingMax = 10_000
    /// The number of audit log entries that are kept. Each command leaves two.
    public var auditEntriesMax: UInt64 = 10_000

    public init(name: String) { self.name = name }
}
