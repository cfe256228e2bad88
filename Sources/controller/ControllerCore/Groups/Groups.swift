// Groups as the controller knows them: the durable records, reports, leaders and nominations. What nodes hold and
// lead changes together with them.

import KVBase
import ShardCore

public struct GroupStatus: Sendable {
    /// A nomination in progress.
    struct Attempt: Sendable {
        let nomination: Nomination
        var startedAt: Instant
        /// If the nominee does not lead by this time, the nomination is repeated.
        var deadline: Instant
        /// Whether the nomination is durable, and has therefore been sent to the nominee.
        var isStored = false
        /// The id of the latest command to the nominee, or 0.
        var command: UInt64 = 0
    }

    fileprivate(set) var stored: GroupRecord
    /// The stored group. For a quorum group, its placements are only the owners, not hint replicas or joining owners.
    public var record: Group { stored.group }
    /// The latest report of each replica, in placement order, and its arrival time. Before the
    /// first report, the time is when the wait began.
    public internal(set) var reports: [ReplicaReport?]
    var reportedAt: [Instant]
    /// The leader as last known; node `.none` when that leader is gone.
    public fileprivate(set) var leader: GroupLeader
    /// Whether the leader has applied the first entry of its own term.
    public internal(set) var isServing = false
    var logs = LogMemory()
    /// When the controller noticed that the group has no leader.
    var leaderlessSince: Instant?
    /// Whether the previous leader failed rather than stepped down. A successor is then nominated at once, without
    /// waiting for a leadership transfer.
    var isLeaderLost = false
    /// The previous leader, kept until a new leader serves and the change of leader has been recorded. It is nil
    /// otherwise.
    var former: FormerLeader?
    fileprivate(set) var attempt: Attempt?
    /// The number of failed nominations in a row. A new leader resets it, as does a nominee whose log was behind.
    var attempts = 0
    /// The latest nomination that is stored or being stored.
    var nomination: Nomination?
    /// When to repeat `createReplica`, by placement index.
    var createAgainAt: [Instant]
    /// The id of the latest `createReplica` command for each placement, or 0.
    var createCommands: [UInt64]
    /// Bit i is set if the replica at index i is known to be created. This may be ahead of the stored mask.
    var createdMask: UInt8
    /// Whether a new version of the group's record is being written to the metadata store.
    var isStoring = false

    init(_ record: GroupRecord) {
        stored = record
        let count = record.group.placements.count
        reports = Array(repeating: nil, count: count)
        reportedAt = Array(repeating: .origin, count: count)
        createAgainAt = Array(repeating: .origin, count: record.members.count)
        createCommands = Array(repeating: 0, count: record.members.count)
        createdMask = record.createdMask
        leader = GroupLeader(group: record.group.id, term: .none, node: .none)
    }

    /// The number of replicas that the group should have.
    public var wanted: Int { Int(stored.wanted) }
    var kind: GroupKind { stored.kind }
    /// A copy of the stored record with the in-memory `createdMask`, which includes creations that are not stored yet.
    var current: GroupRecord {
        var record = stored
        record.createdMask = createdMask
        return record
    }
    public var lacking: Int { max(0, wanted - record.placements.count) }

    public var hasLeader: Bool { leader.node != .none }
    var wantsLeader: Bool { record.isRaftGroup && !hasLeader }
    /// Whether the group is active, has all its replicas created, and has a leader if it needs one.
    var isSettled: Bool { !wantsLeader && record.state == .active && stored.isComplete }

    var lacksReport: Bool {
        for index in reports.indices {
            if case .none = reports[index] { return true }
        }
        return false
    }

    /// The highest Raft term that was reported or nominated.
    var highestTerm: Term {
        var term = max(leader.term, nomination?.term ?? .none)
        for report in reports {
            if let report, report.term > term { term = report.term }
        }
        return term
    }

    func placementIndex(node: NodeID) -> Int? {
        record.placements.firstIndex { $0.node == node }
    }

    /// The latest report of the leader's replica, or nil if there is no leader or no report.
    var leaderReport: ReplicaReport? { placementIndex(node: leader.node).flatMap { reports[$0] } }

    func placementIndex(replica: ReplicaID) -> Int? {
        record.placements.firstIndex { $0.replica == replica }
    }

    /// The placements of the hint replicas, which keep writes for unavailable owners.
    public var hintReplicas: [Placement] {
        stored.others.filter { stored.hintReplicas.contains($0.replica) }
    }

    /// A quorum group's joining owners and hint replicas that were created, even if their creation is not stored yet.
    var createdOthers: [Placement] { stored.others.filter { isCreated($0.replica) } }

    /// Finds any replica of the group, whether or not it is an owner.
    public func placement(of replica: ReplicaID) -> Placement? {
        stored.members.first { $0.replica == replica }
    }

    func isCreated(_ replica: ReplicaID) -> Bool {
        stored.members.firstIndex { $0.replica == replica }.map { createdMask & (1 << $0) != 0 }
            ?? false
    }
}

public struct Groups: RecordOwner, Sendable {
    public private(set) var records = SortedRecords<GroupID, GroupStatus>()
    /// The new groups that are being stored.
    private(set) var planned: [GroupRecord] = []
    /// The groups that `GroupSupervisor` checks on each tick, sorted. They may need a leader, replicas or activation.
    private(set) var attention: [GroupID] = []
    /// The latest report of each replica that an operation is adding to its group.
    public private(set) var joiningReplicas = SortedRecords<ReplicaID, ReplicaReport>()

    /// Changes the group's status in place. The change must not affect state outside the group: the nodes' counts of
    /// replicas and leaders are not updated.
    mutating func update(_ id: GroupID, _ body: (inout GroupStatus) -> Void) {
        records.update(id, body)
    }

    // MARK: Kinds

    /// Returns the groups of a kind, including those being stored and those that lack replicas.
    func ids(of kind: GroupKind) -> [GroupID] {
        (elements.map(\.stored) + planned).filter { $0.kind == kind }.map(\.group.id)
    }

    func hasAny(of kind: GroupKind) -> Bool {
        elements.contains { $0.kind == kind } || planned.contains { $0.kind == kind }
    }

    // MARK: Attention

    mutating func attend(_ id: GroupID) { attention.insert(inOrder: id) }
    mutating func settle(_ id: GroupID) { attention.removeAll { $0 == id } }

    // MARK: Records

    mutating func plan(_ record: GroupRecord) { planned.append(record) }

    /// Adds a group whose record has been stored.
    mutating func insert(_ record: GroupRecord, on nodes: inout Nodes) {
        let id = record.group.id
        planned.removeAll { $0.group.id == id }
        records.set(GroupStatus(record), for: id)
        for placement in record.group.placements { nodes.addReplica(id, on: placement.node) }
    }

    /// Applies a stored record whose placements are unchanged.
    mutating func applyStored(_ record: GroupRecord) {
        update(record.group.id) { group in
            group.stored = record
            group.isStoring = false
        }
        attend(record.group.id)
    }

    /// Applies a stored record with new placements, keeping the state of the replicas that stay.
    mutating func replace(_ record: GroupRecord, on nodes: inout Nodes, now: Instant) {
        let id = record.group.id
        guard let old = records[id] else { return }
        var group = GroupStatus(record)
        for (index, placement) in record.group.placements.enumerated() {
            if let position = old.placementIndex(replica: placement.replica) {
                group.reports[index] = old.reports[position]
                group.reportedAt[index] = old.reportedAt[position]
                if old.createdMask & (1 << position) != 0 { group.createdMask |= 1 << index }
            } else {
                group.reports[index] = joiningReplicas[placement.replica]
                group.reportedAt[index] = now
            }
        }
        group.leader = old.leader
        group.isServing = old.isServing
        group.logs = old.logs
        group.leaderlessSince = old.leaderlessSince
        group.isLeaderLost = old.isLeaderLost
        group.former = old.former
        group.nomination = old.nomination
        records.set(group, for: id)
        for member in old.record.placements where !record.group.placements.contains(member) {
            nodes.removeReplica(id, off: member.node)
        }
        for member in record.group.placements where !old.record.placements.contains(member) {
            joiningReplicas.remove(member.replica)
            nodes.addReplica(id, on: member.node)
        }
        attend(id)
    }

    /// Removes the group. Its nodes still count its replicas until the removal is stored.
    mutating func remove(_ id: GroupID) {
        records.remove(id)
        settle(id)
    }

    /// Removes the group from the replica lists of the nodes in `places`, and from the leader count of `leader`. Call
    /// once the group's removal is stored.
    func vacate(_ places: [NodeID], _ id: GroupID, leader: NodeID, on nodes: inout Nodes) {
        for node in places { nodes.removeReplica(id, off: node) }
        nodes.count(leaders: -1, on: leader)
    }

    /// Moves the replica `old` to another node and disk. This is only for simulating a plan on a copy of the records.
    mutating func move(
        _ old: Placement, of id: GroupID, to node: NodeID, _ disk: UInt8, on nodes: inout Nodes
    ) {
        update(id) { group in
            guard let index = group.placementIndex(replica: old.replica) else { return }
            group.stored.group.placements[index].node = node
            group.stored.group.placements[index].disk = disk
        }
        nodes.removeReplica(id, off: old.node)
        nodes.addReplica(id, on: node)
    }

    // MARK: Newcomers

    mutating func observe(newcomer report: ReplicaReport) {
        joiningReplicas.set(report, for: report.replica)
    }
    mutating func forget(newcomer replica: ReplicaID) { joiningReplicas.remove(replica) }

    // MARK: Leaders

    /// Sets the node that leads the group. `.none` means that there is no leader.
    mutating func lead(_ id: GroupID, from node: NodeID, on nodes: inout Nodes) {
        guard let old = records[id]?.leader.node else { return }
        nodes.count(leaders: -1, on: old)
        nodes.count(leaders: 1, on: node)
        update(id) { $0.leader.node = node }
    }

    /// Records a newly reported leader, which does not count as serving yet, and resets the count of failed
    /// nominations.
    mutating func install(_ leader: GroupLeader, on nodes: inout Nodes) {
        lead(leader.group, from: leader.node, on: &nodes)
        update(leader.group) { group in
            group.leader = leader
            group.isServing = false
            group.leaderlessSince = nil
            group.isLeaderLost = false
            group.attempts = 0
        }
        attend(leader.group)
    }

    /// Records that the group has no leader. `isLost` means that the leader failed rather than stepped down.
    mutating func loseLeader(of id: GroupID, isLost: Bool, on nodes: inout Nodes, now: Instant) {
        lead(id, from: .none, on: &nodes)
        update(id) { group in
            group.isServing = false
            group.leaderlessSince = now
            group.isLeaderLost = isLost
        }
        attend(id)
    }

    // MARK: Nominations

    mutating func nominate(
        _ nomination: Nomination, in id: GroupID, attempts: Int, on nodes: inout Nodes,
        now: Instant
    ) {
        guard let group = records[id], let index = group.placementIndex(replica: nomination.nominee)
        else { return }
        nodes.count(pledges: 1, on: group.record.placements[index].node)
        update(id) { group in
            group.attempts = attempts
            group.nomination = nomination
            group.attempt = GroupStatus.Attempt(
                nomination: nomination, startedAt: now, deadline: .distantFuture)
        }
    }

    mutating func updateAttempt(of id: GroupID, _ body: (inout GroupStatus.Attempt) -> Void) {
        update(id) { group in
            guard var attempt = group.attempt else { return }
            body(&attempt)
            group.attempt = attempt
        }
    }

    /// Ends and returns the nomination in progress.
    mutating func endAttempt(of id: GroupID, on nodes: inout Nodes) -> GroupStatus.Attempt? {
        guard let group = records[id], let attempt = group.attempt else { return nil }
        if let index = group.placementIndex(replica: attempt.nomination.nominee) {
            nodes.count(pledges: -1, on: group.record.placements[index].node)
        }
        update(id) { $0.attempt = nil }
        return attempt
    }
}
