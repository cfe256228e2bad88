// The controller's view of nodes: their stored records, latest reports and connections, and pending
// registrations.

import KVBase
import ShardCore

public struct NodeStatus: Sendable {
    public enum Health: String, Sendable {
        case up
        /// The connection is lost, peers report it unreachable, or it is silent.
        case suspect
        case down
    }

    public static let defaultWeight: UInt8 = 10
    public static let weightMax: UInt8 = 100

    public internal(set) var record: Node {
        didSet { location = Location(of: record) }
    }
    /// The node's zone and host. It is derived from the record, and cached because that parses an address.
    fileprivate(set) var location: Location
    public internal(set) var health: Health = .suspect
    /// The node's connection, or nil while it is not connected.
    public fileprivate(set) var connection: ConnectionID?
    public internal(set) var incarnation: UInt64 = 0
    /// The format versions that the node supports, or nil if this controller has not heard from it.
    public internal(set) var formatVersions: FormatVersionRange?
    public internal(set) var version = ""
    /// The ID of the upgrade finalization for which the node has written the new version marker to its disks, or 0.
    var marked: UInt64 = 0
    /// When the node last registered or sent a heartbeat.
    public internal(set) var lastHeard: Instant
    public internal(set) var sequence: UInt64 = 0
    public internal(set) var mapRevision: Revision = .none
    public internal(set) var loopDelay: Nanoseconds = .zero
    public internal(set) var disks: [DiskReport] = []
    /// The groups with a replica on the node, sorted. `leaders` is how many of them the node leads.
    public fileprivate(set) var groups: [GroupID] = []
    public fileprivate(set) var leaders = 0
    /// The number of pending leader nominations of replicas on this node.
    fileprivate(set) var pendingNominations = 0
    /// Whether the node has sent a heartbeat since it registered, so that its replicas are known.
    public internal(set) var hasReported = false
    /// The replicas of quorum groups (joining owners and hint replicas) that were created on the node but missing when
    /// it last reconnected, and when that was noticed.
    var lostExtras: (replicas: [ReplicaID], since: Instant) = ([], .origin)
    /// Whether the node receives no new replicas because an operator has drained or replaced it, or is doing so.
    public internal(set) var isHeld = false
    /// Whether the deletion of the node's record is being stored.
    var isBeingRemoved = false
    /// The node's share of replicas relative to other nodes, from 0 (none) to 100.
    public internal(set) var weight: UInt8 = Self.defaultWeight
    /// When the node's maintenance ends, in monotonic time, or nil if it is not in maintenance. A maintenance inherited
    /// from the previous controller has `.distantFuture` until the wall clock is known.
    public internal(set) var maintenanceEnd: Instant?
    /// Since when the node has reported a failed disk or replica, or nil if it reports none.
    var failedSince: Instant?
    /// The degradation of the node's event loop, or nil if it is healthy. `diskDegradations` has the same for each
    /// disk.
    public internal(set) var loopDegradation: Degradation?
    public internal(set) var diskDegradations: [Degradation?] = []
    var delays = DelayHistory()
    /// When the node last recovered from degradation. `relapses` counts how many times in a row it was degraded again
    /// soon after a recovery.
    var recoveredAt: Instant?
    var relapses = 0
    public internal(set) var probation = Probation()
    /// When the node last connected, fell silent, became degraded or recovered.
    var unsettledAt = Instant.origin
    /// The CPU and stall measurements from the node's latest load report.
    public internal(set) var vitals: NodeVitals?
    /// The groups that the node leads whose records have timestamps in the future.
    public internal(set) var datedAhead: [DatedAhead] = []
    /// The node's latest report on its uploads to the data backup, or nil if it has no backup destination.
    public internal(set) var backup: BackupReport?
    /// When the node was last sent its assignments of uploads to the data backup.
    var assignmentsSentAt = Instant.origin
    /// When the node was marked as down, or nil while it is not down.
    public internal(set) var downSince: Instant?
    /// The unresponsive followers of the groups that the node leads, or nil if the node does not report them.
    var silentFollowers: [ReplicaID]?
    /// The times of the last heartbeat that listed all replicas, and of the last one of any kind. A replica's latest
    /// report from this period still held at its end.
    var listed = Instant.origin...Instant.origin
    /// The groups whose writes fail for lack of a replica, from the node's latest `LoadReport.blockedGroups`.
    var blockedGroups: [GroupID] = []
    /// The connections of the daemons that have reported the node as unreachable since its last heartbeat.
    var reporters: [ConnectionID] = []
    /// The failures of other daemons to reach the node while it was connected to this controller, with one entry per
    /// daemon.
    var unreached: [Unreached] = []
    /// The machine on which the node was last seen, or nil if this controller has not seen it.
    var machine: String?
    /// The latest process that was refused because it has this node's ID.
    var rival: NodeRival?

    public var replicas: Int { groups.count }

    /// Whether the node's process has evidently ended: it is not connected, and two peers had their
    /// connections refused or reset.
    var isGone: Bool { connection == nil && reporters.count >= 2 }

    public var isLive: Bool { connection != nil && health == .up }

    public var isInMaintenance: Bool { maintenanceEnd != nil }

    /// Whether the node is healthy enough for rules to move leaders to it.
    public var mayLead: Bool {
        isLive && hasReported && !isDegraded && !isInMaintenance && !probation.isActive
    }

    /// Whether the node has not connected, fallen silent, become degraded or recovered within `duration`.
    public func isSettled(for duration: Nanoseconds, now: Instant) -> Bool {
        now - unsettledAt >= duration
    }

    /// The state that operators see: `up`, `ill`, `suspect`, `down`, `spare`, `draining` or
    /// `maintenance`. A node in maintenance may be switched off.
    public var stateName: String {
        guard health == .up else { return isInMaintenance ? "maintenance" : health.rawValue }
        if isDegraded { return "ill" }
        if isInMaintenance { return "maintenance" }
        return isHeld ? "draining" : record.isSpare ? "spare" : "up"
    }

    /// Returns false if the node has reported `follower`, a replica of a group that it leads, as unresponsive. A
    /// leadership transfer to such a follower would only block the group.
    func hears(_ follower: ReplicaID) -> Bool { silentFollowers?.contains(follower) != true }

    /// The number of groups that the node leads or is nominated to lead.
    var expectedLeaders: Int { leaders + pendingNominations }

    /// Returns why the node should get no new replica, or nil if it may. `now` affects only the message.
    func objection(now: Instant) -> String? {
        firmObjection(now: now) ?? degradation.map { "is degraded: \($0.reason)" }
            ?? (probation.isActive ? "is on probation" : nil)
    }

    /// Returns why the node gets no replica even if no other node can take it, or nil. Slowness is
    /// no such reason, because a slow replica is better than a missing one.
    func firmObjection(now: Instant) -> String? {
        guard isLive else {
            let seconds = (now - lastHeard).count / 1_000_000_000
            return "\(health == .down ? "down" : "suspect"), no heartbeat for \(seconds) s"
        }
        if !hasReported { return "has not reported yet" }
        for case let degradation? in diskDegradations where degradation.isFull {
            return "is degraded: \(degradation.reason)"
        }
        if isHeld { return groups.isEmpty ? "is drained" : "is being drained" }
        if isInMaintenance { return "is in maintenance" }
        return weight == 0 ? "has the weight 0" : nil
    }

    /// Whether the node can receive new replicas: it is not a spare, and `objection(now:)` finds no reason against it.
    public var isEligible: Bool { !record.isSpare && objection(now: lastHeard) == nil }
}

/// A registration whose record is being stored.
struct Admission: Sendable {
    var connection: ConnectionID
    var incarnation: UInt64
    var version: String
    var formatVersions: FormatVersionRange
    var record: Node
    /// The record of the node that had this name before, renamed to `NAME~ID`, or nil if no other node had the name.
    var renamed: Node?
    var isNew: Bool
    /// The node's machine, or nil if the runtime did not supply it.
    var machine: String?
}

/// A copy of the few fields of `NodeStatus` that the controller reads on every tick.
struct Pulse: Sendable {
    var node: NodeID
    var lastHeard: Instant
    var isLive: Bool
    var isDown: Bool
    var leaders: Int
    /// Whether the node leads groups although it is degraded or on probation.
    var isUnfitLeader: Bool
    var failedAt: Instant?
    var isSlow: Bool
    /// The longest recent delay in the node's heartbeats, or nil unless it has reported on its current connection.
    var peakDelay: Nanoseconds?

    fileprivate init(_ status: NodeStatus) {
        node = status.record.id
        lastHeard = status.lastHeard
        isLive = status.isLive
        isDown = status.health == .down
        leaders = status.leaders
        isUnfitLeader =
            status.leaders > 0 && status.isLive && (status.isDegraded || status.probation.isActive)
        failedAt = status.probation.failedAt
        isSlow = status.isSlow
        peakDelay = status.hasReported ? status.delays.peak : nil
    }
}

public struct Nodes: RecordOwner, Sendable {
    private static let refusalsMax = 1_000

    public private(set) var records = SortedRecords<NodeID, NodeStatus>()
    /// A summary of each node for use on every tick, because iterating over the full records copies each one.
    private(set) var pulses = SortedRecords<NodeID, Pulse>()
    /// The nodes that hold a replica, sorted.
    private(set) var replicaHolders: [NodeID] = []
    /// The node on each connection. Its iteration order is never used.
    private var connections: [ConnectionID: NodeID] = [:]
    private(set) var admissions: [Admission] = []
    /// The latest rejected registration of each node, by node name.
    private var refusals: [String: (text: String, reason: String, at: Instant)] = [:]
    /// How long a rejected registration stays listed in `refused(now:)`. A refused node retries every second or two.
    private static let refusalMemory = Nanoseconds.seconds(10)
    /// When this controller first admitted a node.
    private(set) var firstAdmittedAt: Instant?
    private(set) var lastAdmittedAt: Instant = .origin

    public func isLive(_ id: NodeID) -> Bool { pulses[id]?.isLive == true }

    func named(_ name: String) -> NodeStatus? { elements.first { $0.record.name == name } }

    public func id(on connection: ConnectionID) -> NodeID? { connections[connection] }

    mutating func add(_ record: Node, now: Instant) {
        let status = NodeStatus(
            record: record, location: Location(of: record), lastHeard: now, unsettledAt: now)
        records.set(status, for: record.id)
        pulses.set(Pulse(status), for: record.id)
    }

    mutating func update(_ id: NodeID, _ body: (inout NodeStatus) -> Void) {
        records.update(id) { status in
            body(&status)
            pulses.set(Pulse(status), for: id)
        }
    }

    @discardableResult
    mutating func remove(_ id: NodeID) -> NodeStatus? {
        let node = records.remove(id)
        pulses.remove(id)
        replicaHolders.removeAll { $0 == id }
        if let connection = node?.connection { connections[connection] = nil }
        return node
    }

    // MARK: Joining

    mutating func expect(_ admission: Admission) { admissions.append(admission) }

    /// Applies an admission whose record has been stored.
    mutating func applyStored(_ admission: Admission, now: Instant) {
        let id = admission.record.id
        admissions.removeAll { $0.record.id == id }
        if let old = admission.renamed { update(old.id) { $0.record = old } }
        if admission.isNew {
            add(admission.record, now: now)
        } else {
            update(id) { $0.record = admission.record }
        }
    }

    /// Attaches the node to a new connection, which replaces its previous one.
    mutating func connect(_ admission: Admission, now: Instant) {
        let id = admission.record.id
        if let old = records[id]?.connection { connections[old] = nil }
        connections[admission.connection] = id
        update(id) { node in
            node.connection = admission.connection
            node.incarnation = admission.incarnation
            (node.version, node.formatVersions) = (admission.version, admission.formatVersions)
            node.marked = 0
            node.health = .up
            node.downSince = nil
            node.lastHeard = now
            node.unsettledAt = now
            node.hasReported = false
            node.reporters = []
            node.unreached = []
            node.machine = admission.machine
        }
        if firstAdmittedAt == nil { firstAdmittedAt = now }
        lastAdmittedAt = now
    }

    mutating func disconnect(_ connection: ConnectionID) -> NodeID? {
        guard let id = connections.removeValue(forKey: connection) else { return nil }
        update(id) { node in
            node.connection = nil
            node.hasReported = false
        }
        return id
    }

    /// Records a rejected registration. Returns true unless it repeats the node's previous one, as it does when a
    /// refused node retries. `text` is for the decision log, and `reason` is sent to the node.
    mutating func recordRefusal(_ text: String, _ reason: String, for name: String, now: Instant)
        -> Bool
    {
        let isNews = refusals[name]?.text != text
        if isNews, refusals.count >= Self.refusalsMax { refusals.removeAll() }
        refusals[name] = (text, reason, now)
        return isNews
    }

    /// Returns the nodes that were recently refused admission, in order of name.
    public func refused(now: Instant) -> [(name: String, reason: String)] {
        refusals.filter { now - $0.value.at <= Self.refusalMemory }.sorted { $0.key < $1.key }
            .map { ($0.key, $0.value.reason) }
    }

    mutating func forgetRefusal(of name: String) { refusals[name] = nil }

    // MARK: What groups have here. For `Groups`, which keeps it in step with their records.

    mutating func addReplica(_ group: GroupID, on id: NodeID) {
        if records[id]?.replicas == 0 { replicaHolders.insert(inOrder: id) }
        update(id) { $0.groups.insert(inOrder: group) }
    }

    mutating func removeReplica(_ group: GroupID, off id: NodeID) {
        update(id) { $0.groups.removeAll { $0 == group } }
        if records[id]?.replicas == 0 { replicaHolders.removeAll { $0 == id } }
    }

    mutating func count(leaders change: Int, on id: NodeID) {
        update(id) { $0.leaders += change }
    }

    mutating func count(pledges change: Int, on id: NodeID) {
        update(id) { $0.pendingNominations += change }
    }
}
