// An admission, as the replicas of the node hear of it.

import KVBase
import ReplicationCore
import ShardCore

public struct Reminders: Sendable {
    /// For look-up only.
    private var held: [ReplicaID: LogPosition] = [:]

    public init(_ admission: NodeAdmission) {
        for reminder in admission.reminders {
            held[reminder.replica] = LogPosition(index: reminder.index, term: reminder.term)
        }
    }

    /// The controller has seen the replica hold the entries up to this one.
    public func index(of replica: ReplicaID) -> LogIndex { held[replica]?.index ?? .none }

    /// Also for one of which the controller knows nothing: it need not wait any longer.
    public func event(for replica: ReplicaID) -> Event {
        .reminded(of: held[replica] ?? LogPosition())
    }
}
