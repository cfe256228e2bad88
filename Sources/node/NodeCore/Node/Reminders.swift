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

    /// Returns the Raft event that tells a replica the log position that the controller remembers for it. If the
    /// controller remembers none, the event has the initial position, so that the replica stops waiting.
    public func event(for replica: ReplicaID) -> Event {
        .reminded(of: held[replica] ?? LogPosition())
    }
}
