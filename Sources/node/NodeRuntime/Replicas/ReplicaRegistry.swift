import KVBase
import NodeCore
import ShardCore

/// Lets background work find replicas, but not add or remove them.
protocol ReplicaLookup: AnyObject {
    /// The node's replicas, in order of their group ids.
    var all: [any HostedReplica] { get }
    func replica(of group: GroupID) -> (any HostedReplica)?
}

typealias GroupReplicas = ReplicaRegistry<GroupReplica>

/// Finds a node's replicas by group, and those of quorum tables also by their own id. A node has at most one replica
/// of a group.
final class ReplicaRegistry<Element: HostedReplica>: ReplicaLookup {
    /// The replicas by group. Read threads also use this, but only while the event loop waits for them.
    @exclusivity(unchecked) private var byGroup = SortedRecords<GroupID, Element>()
    private var ownersByID: [ReplicaID: Element] = [:]
    /// The value of `all`, until a replica is added or removed.
    private var listed: [any HostedReplica]?
    /// It has an entry for each replica, which the replica keeps up to date.
    @exclusivity(unchecked) var schedule = ReplicaSchedule()

    @inline(__always) subscript(group: GroupID) -> Element? { byGroup[group] }
    subscript(owner id: ReplicaID) -> Element? { ownersByID[id] }
    var elements: SortedRecords<GroupID, Element>.Elements { byGroup.elements }

    func on(_ disk: Disk) -> [Element] { elements.filter { $0.disk === disk } }

    /// The replicas of quorum tables, in order of their ids.
    var owners: [Element] { ownersByID.sortedByKey.map(\.value) }
    var hasOwners: Bool { !ownersByID.isEmpty }

    /// Returns the replicas that have been awake at `time` or later, in order of their group ids.
    func awake(since time: Instant) -> [Element] {
        schedule.awake(since: time).compactMap { byGroup[$0] }
    }

    var all: [any HostedReplica] {
        if listed == nil { listed = elements.map { $0 } }
        return listed ?? []
    }

    func replica(of group: GroupID) -> (any HostedReplica)? { byGroup[group] }

    func add(_ replica: Element) {
        byGroup.set(replica, for: replica.group)
        schedule.add(replica.group)
        listed = nil
        if !replica.isRaftGroup { ownersByID[replica.id] = replica }
    }

    func remove(_ replica: Element) {
        byGroup.remove(replica.group)
        schedule.remove(replica.group)
        listed = nil
        ownersByID[replica.id] = nil
    }

    func removeAll() {
        (byGroup, ownersByID, listed, schedule) = (SortedRecords(), [:], nil, ReplicaSchedule())
    }
}
