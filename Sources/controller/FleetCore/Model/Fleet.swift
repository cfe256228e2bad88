// The model of how nodes and groups respond to a controller (docs/internals/fleet.md).
//
// It has no controller, network or clock. A driver sets `now`, delivers commands and collects
// heartbeats. Nodes are addressed by their index in `nodes`, since new ones have no id yet.

import KVBase
import ShardCore

/// Durations of simulated actions.
public struct FleetTimings: Hashable, Sendable {
    /// The time from a nomination until the new leader serves.
    var election: Nanoseconds
    /// The copy rates of replicas and of shards, in bytes per second. 0 makes copies instant.
    var replica: UInt64
    var shard: UInt64

    public static let atOnce = FleetTimings(election: .zero, replica: 0, shard: 0)

    public init(election: Nanoseconds, replica: UInt64, shard: UInt64) {
        self.election = election
        self.replica = replica
        self.shard = shard
    }
}

public struct Fleet {
    /// The durations of elections and copies. If nil, background work makes no progress by itself: the code that drives
    /// the fleet advances copies and delivers digests, and a replica that missed entries stays behind until it votes.
    let timings: FleetTimings?
    var now = Instant(nanoseconds: 1_000_000_000)
    /// Simulated requests and records. If nil, nodes report none.
    public var traffic: (any FleetTraffic)?

    public internal(set) var nodes: [SimulatedNode] = []
    /// The Raft groups. Groups of quorum tables have no log, and are left out.
    public internal(set) var groups = SortedRecords<GroupID, SimulatedGroup>()
    /// Maps each node ID to its index in `nodes`. Its iteration order is never used.
    public private(set) var indexOfNode: [NodeID: Int] = [:]
    var elections: [Election] = []
    var links = SimulatedLinks()
    /// The end time of each running copy, as computed when it started.
    private(set) var copiesEnd: [Instant] = []

    /// The outages of groups, in the order in which they began.
    public internal(set) var outages: [SimulatedOutage] = []
    /// The total size in bytes of all copies started so far, each counted once regardless of its receivers.
    private(set) var copiedBytes: UInt64 = 0
    /// The bytes of finished and running copies, counted once for each replica that receives them.
    public private(set) var receivedBytes: UInt64 = 0
    /// Completed leader transfers.
    public internal(set) var transferCount = 0

    init(timings: FleetTimings?) { self.timings = timings }

    // MARK: Nodes

    mutating func admit(_ node: Int, as id: NodeID, cluster: UInt64) {
        nodes[node].id = id
        nodes[node].cluster = cluster
        indexOfNode[id] = node
    }

    /// Stops the node's process, which loses its leaderships and digests. Its identity, replicas and terms are kept for
    /// a restart.
    mutating func stop(_ node: Int) {
        nodes[node].isRunning = false
        stepDown(node: node)
        for slot in nodes[node].replicas.indices { nodes[node].replicas[slot].digests = [] }
    }

    mutating func start(_ node: Int, incarnation: UInt64) {
        nodes[node].isRunning = true
        nodes[node].incarnation = incarnation
        nodes[node].sequence = 0
    }

    /// Limits the node's network link to `percent` of its traffic from now on; 100 is a healthy link.
    public mutating func setLink(of node: Int, percent: UInt64) {
        nodes[node].linkPercent = percent
        links.setSlow(node, percent < 100, now: now)
    }

    func isLive(_ id: NodeID) -> Bool { indexOfNode[id].map { nodes[$0].isRunning } ?? false }

    /// Returns the index of the member's node, and the index of its replica in that node's `replicas`. Nil if the
    /// replica does not exist, its disks have failed, or its node is stopped.
    func locate(_ member: Placement, of group: GroupID) -> (node: Int, slot: Int)? {
        guard let node = indexOfNode[member.node], nodes[node].isRunning,
            !nodes[node].hasFailedDisks,
            let slot = nodes[node].slot(of: group), nodes[node].replicas[slot].id == member.replica
        else { return nil }
        return (node, slot)
    }

    func log(of replica: SimulatedReplica, in group: SimulatedGroup) -> SimulatedLog {
        guard timings != nil else { return replica.log }
        return group.hasData(replica.id, now: now)
            ? SimulatedLog(
                term: group.term, lastTerm: group.term, lastIndex: group.lastIndex(of: replica.id))
            : SimulatedLog(term: group.term)
    }

    // MARK: Copies

    /// Starts a simulated copy of `bytes` at `rate` bytes per second, and adds it to the byte counters. With a rate of
    /// 0 it is complete at once. With nil it never progresses, and is not counted.
    mutating func startCopy(_ bytes: UInt64, at rate: UInt64?, receivers: Int = 1) -> SimulatedCopy
    {
        guard let rate else { return .stalled }
        copiedBytes += bytes
        receivedBytes += bytes * UInt64(receivers)
        guard rate > 0, bytes > 0 else { return .complete(bytes) }
        let (whole, rest) = bytes.quotientAndRemainder(dividingBy: rate)
        let time = Nanoseconds(whole * 1_000_000_000 + UInt64(1_000_000_000).share(rest, of: rate))
        copiesEnd.append(now + time)
        return SimulatedCopy(begunAt: now, endsAt: now + time, bytes: bytes)
    }

    mutating func advance(by time: Nanoseconds) {
        now = now + time
        copiesEnd.removeAll { [now] in $0 <= now }
    }
}
