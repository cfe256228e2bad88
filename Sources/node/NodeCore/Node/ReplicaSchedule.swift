import KVBase
import ShardCore

/// Tells which of a node's replicas need attention. It is one compact table, so that periodic work does not have to
/// touch a thousand sleeping replicas.
public struct ReplicaSchedule: Sendable {
    private struct Entry {
        let group: GroupID
        var tickDue = Instant.origin
        var asleepSince = Instant.distantFuture
    }

    private var entries = SortedRecords<GroupID, Entry>()

    public init() {}

    /// Adds a replica that is awake, and due at once.
    public mutating func add(_ group: GroupID) { entries.set(Entry(group: group), for: group) }

    public mutating func remove(_ group: GroupID) { entries.remove(group) }

    public mutating func setTickDue(_ time: Instant, for group: GroupID) {
        entries.update(group) { $0.tickDue = time }
    }

    /// Brings the replica's tick forward to `time`, unless it is due sooner.
    public mutating func hurryTick(to time: Instant, for group: GroupID) {
        entries.update(group) { $0.tickDue = min($0.tickDue, time) }
    }

    /// Records when the replica fell asleep, or `distantFuture` if it has woken.
    public mutating func setAsleepSince(_ time: Instant, for group: GroupID) {
        entries.update(group) { $0.asleepSince = time }
    }

    public var nextTick: Instant { entries.elements.reduce(.distantFuture) { min($0, $1.tickDue) } }

    /// Returns the groups whose tick is due, in order of ID.
    public func due(at now: Instant) -> [GroupID] { groups { $0.tickDue <= now } }

    /// Returns the groups that have been awake at `time` or later, in order of ID.
    public func awake(since time: Instant) -> [GroupID] { groups { $0.asleepSince >= time } }

    private func groups(where isWanted: (Entry) -> Bool) -> [GroupID] {
        var groups: [GroupID] = []
        for entry in entries.elements where isWanted(entry) { groups.append(entry.group) }
        return groups
    }
}
