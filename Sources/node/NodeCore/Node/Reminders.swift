// The log positions that the controller remembers for a node's replicas, sent when it admits the node.

import KVBase
import ReplicationCore
import ShardCore

public struct Reminders: Sendable {
    /// The last log position that the controller has seen of each replica.
    private var held: [ReplicaID: LogPosition] = [:]

    public init(_ admission: NodeAdmission) {
        for reminder in admission.reminders {
            held[reminder.replica] = LogPosition(index: reminder.index, term: reminder.term)
        }
    }

    /// The last log index that the controller has seen the replica hold.
    public func index(of replica: ReplicaID) -> LogIndex { held[replica]?.index ?? .none }

    /// The event that gives a replica its remembered position. One that the controller does not know gets it too, to stop
    /// waiting.
    public func event(for replica: ReplicaID) -> Event {
        .reminded(of: held[replica] ?? LogPosition())
    }
}
