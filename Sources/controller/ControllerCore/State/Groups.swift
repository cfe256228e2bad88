// Groups as the controller knows them: the durable records, reports, leaders and nominations. What nodes hold and
// lead changes together with them.

import KVBase
import ShardCore

public struct GroupStatus: Sendable {
    /// One nomination on its way.
    struct Attempt: Sendable {
        let nomination: Nomination
        var startedAt: Instant
        /// Nominate again when it did not lead by then.
        var deadline: Instant
        /// Durable, so the nominee was told.
        var isStored = false
        /// The newest command that told the nominee; 0 for none.
        var command: UInt64 = 0
    }

    fileprivate(set) var stored: GroupRecord
    /// With the owners alone where it is not led.
    public var record: Group { stored.group }
    /// The newest report of each placement's replica, in order of the placements, and when it came; before the first
    /// one, since when it is awaited.
    public internal(set) var reports: [ReplicaReport?]
    var reportedAt: [Instant]
    /// The leader as last known; node `.none` when that leader is gone.
    public fileprivate(set) var leader: GroupLeader
    /// The leader's own term's first entry is applied.
    public internal(set) var isServing = false
    var logs = LogMemory()
    /// When it was noticed that nobody leads.
    var leaderlessSince: Instant?
    /// The leader's node is known to be lost: no grace for hand-overs.
    var isLeaderLost = false
    /// Who led before; nil once the group is served and that was told of.
    var former: FormerLeader?
    fileprivate(set) var attempt: Attempt?
    /// Nominations since it had a leader, less those after which the nominee was behind.
    var attempts = 0
    /// The newest nomination that is durable or on its way there.
    var nomination: Nomination?
    /// Repeat `createReplica` to place i after this.
    var createAgainAt: [Instant]
    /// The newest such command; 0 for none.
    var createCommands: [UInt64]
    /// Created replicas as outcomes and reports told, ahead of the stored mask.
    var createdMask: UInt8
    /// The record is on its way to the store.
    var isStoring = false

    init(_ record: GroupRecord) {
        stored = record
        let count = record.group.placements.count
        reports = Array(repeating: nil, count: count)
        reportedAt = Array(repeating: .origin, count: count)
        createAgainAt = Array(repeating: .origin, count: record.places.count)
        createCommands = Array(repeating: 0, count: record.places.count)
        createdMask = record.createdMask
        leader = GroupLeader(group: record.group.id, term: .none, node: .none)
    }

    /// Replicas that the tables of its kind ask for, and how many of these have no place yet.
    public var wanted: Int { Int(stored.wanted) }
    var kind: GroupKind { stored.kind }
    /// With all replicas that were created by now.
    var current: GroupRecord {
        var record = stored
        record.createdMask = createdMask
        return record
    }
    public var lacking: Int { max(0, wanted - record.placements.count) }

    public var hasLeader: Bool { leader.node != .none }
    var wantsLeader: Bool { record.isLed && !hasLeader }
    /// It needs neither a leader, nor replicas, nor an activation.
    var isSettled: Bool { !wantsLeader && record.state == .active && stored.isComplete }

    var lacksReport: Bool {
        for index in reports.indices {
            if case .none = reports[index] { return true }
        }
        return false
    }

    /// The highest term heard of or handed out.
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

    func placementIndex(replica: ReplicaID) -> Int? {
        record.placements.firstIndex { $0.replica == replica }
    }

    /// Where those are that keep what owners cannot take.
    public var substitutes: [Placement] {
        stored.others.filter { stored.substitutes.contains($0.replica) }
    }

    /// Newcomers and substitutes, whether it is stored yet that they were created or not.
    var createdOthers: [Placement] { stored.others.filter { isCreated($0.replica) } }

    /// Where a replica is, be it an owner or not.
    public func place(of replica: ReplicaID) -> Placement? {
        stored.places.first { $0.replica == replica }
    }

    func isCreated(_ replica: ReplicaID) -> Bool {
        stored.places.firstIndex { $0.replica == replica }.map { createdMask & (1 << $0) != 0 }
            ?? false
    }
}

public struct Groups: RecordOwner, Sendable {
    public private(set) var records = SortedRecords<GroupID, GroupStatus>()
    /// On their way to the store.
    private(set) var planned: [GroupRecord] = []
    /// That want a leader, replicas or an activation; sorted.
    private(set) var attention: [GroupID] = []
    /// Reports of replicas that operations bring in.
    public private(set) var newcomers = SortedRecords<ReplicaID, ReplicaReport>()

    /// Changes what concerns the group alone.
    mutating func update(_ id: GroupID, _ body: (inout GroupStatus) -> Void) {
        records.update(id, body)
    }

    // MARK: Kinds

    /// Groups of a kind, those on their way to the store and those that lack replicas included.
    func ids(of kind: GroupKind) -> [GroupID] {
        (elements.map(\.stored) + planned).filter { $0.kind == kind }.map(\.group.id)
    }

    /// Whether there are any of the kind.
    func hasAny(of kind: GroupKind) -> Bool {
        elements.contains { $0.kind == kind } || planned.contains { $0.kind == kind }
    }

    // MARK: Attention

    mutating func attend(_ id: GroupID) { attention.insert(inOrder: id) }
    mutating func settle(_ id: GroupID) { attention.removeAll { $0 == id } }

    // MARK: Records

    /// A group on its way to the store.
    mutating func plan(_ record: GroupRecord) { planned.append(record) }

    /// Takes a stored group into what is known.
    mutating func insert(_ record: GroupRecord, on nodes: inout Nodes) {
        let id = record.group.id
        planned.removeAll { $0.group.id == id }
        records.set(GroupStatus(record), for: id)
        for place in record.group.placements { nodes.place(id, on: place.node) }
    }

    /// Takes in a stored record with the same placements.
    mutating func keep(_ record: GroupRecord) {
        update(record.group.id) { group in
            group.stored = record
            group.isStoring = false
        }
        attend(record.group.id)
    }

    /// Takes in a stored record with other placements. What is known of replicas that stay is kept.
    mutating func replace(_ record: GroupRecord, on nodes: inout Nodes, now: Instant) {
        let id = record.group.id
        guard let old = records[id] else { return }
        var group = GroupStatus(record)
        for (index, placement) in record.group.placements.enumerated() {
            if let place = old.placementIndex(replica: placement.replica) {
                group.reports[index] = old.reports[place]
                group.reportedAt[index] = old.reportedAt[place]
                if old.createdMask & (1 << place) != 0 { group.createdMask |= 1 << index }
            } else {
                group.reports[index] = newcomers[placement.replica]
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
        for place in old.record.placements where !record.group.placements.contains(place) {
            nodes.take(id, off: place.node)
        }
        for place in record.group.placements where !old.record.placements.contains(place) {
            newcomers.remove(place.replica)
            nodes.place(id, on: place.node)
        }
        attend(id)
    }

    /// The group is to be no more. Its nodes have its replicas until that is stored.
    mutating func remove(_ id: GroupID) {
        records.remove(id)
        settle(id)
    }

    /// It is stored that the group is no more: its nodes have nothing of it.
    func vacate(_ places: [NodeID], _ id: GroupID, leader: NodeID, on nodes: inout Nodes) {
        for node in places { nodes.take(id, off: node) }
        nodes.count(leaders: -1, on: leader)
    }

    /// A replica is somewhere else, in a forecast.
    mutating func move(
        _ old: Placement, of id: GroupID, to node: NodeID, _ disk: UInt8, on nodes: inout Nodes
    ) {
        update(id) { group in
            guard let index = group.placementIndex(replica: old.replica) else { return }
            group.stored.group.placements[index].node = node
            group.stored.group.placements[index].disk = disk
        }
        nodes.take(id, off: old.node)
        nodes.place(id, on: node)
    }

    // MARK: Newcomers

    mutating func keep(newcomer report: ReplicaReport) {
        newcomers.set(report, for: report.replica)
    }
    mutating func forget(newcomer replica: ReplicaID) { newcomers.remove(replica) }

    // MARK: Leaders

    /// A group is led from another node; `.none`: by nobody.
    mutating func lead(_ id: GroupID, from node: NodeID, on nodes: inout Nodes) {
        guard let old = records[id]?.leader.node else { return }
        nodes.count(leaders: -1, on: old)
        nodes.count(leaders: 1, on: node)
        update(id) { $0.leader.node = node }
    }

    /// A leader was heard of.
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

    /// Nobody leads any more. `isLost`: the leader's node is gone, so nobody hands over.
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

    /// Changes the nomination under way, if there is one.
    mutating func updateAttempt(of id: GroupID, _ body: (inout GroupStatus.Attempt) -> Void) {
        update(id) { group in
            guard var attempt = group.attempt else { return }
            body(&attempt)
            group.attempt = attempt
        }
    }

    /// Ends the nomination under way; returns it.
    mutating func endAttempt(of id: GroupID, on nodes: inout Nodes) -> GroupStatus.Attempt? {
        guard let group = records[id], let attempt = group.attempt else { return nil }
        if let index = group.placementIndex(replica: attempt.nomination.nominee) {
            nodes.count(pledges: -1, on: group.record.placements[index].node)
        }
        update(id) { $0.attempt = nil }
        return attempt
    }
}
