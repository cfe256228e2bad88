import KVBase
import NodeCore
import ReplicationCore

/// Lets background work read a replica's state and add to its log, without access to its requests or its node. The
/// request path uses `GroupReplica` itself, because each use of `core` through this protocol copies it.
protocol HostedReplica: AnyObject {
    var store: ReplicaStore { get }
    var disk: Disk { get }
    var core: Replica { get }
    var isLeader: Bool { get }
    var isFailed: Bool { get }
    var mark: Sequencer { get }
    /// The log index that the most recently queued operation will have.
    var lastQueuedEntry: LogIndex { get }

    func nodeOf(_ replica: ReplicaID) -> NodeID?
    func step(_ event: Event)
    /// Queues a log operation that needs no response.
    func enqueue(unawaited operation: Bytes) throws(DatabaseError)
    func logMark(_ waiter: Waiter?)
    func logExpiry(of routedKey: Bytes, _ hash: UInt64, in owned: OwnedShard, recordBytes: Int)
        throws(DatabaseError)
}

extension HostedReplica {
    var group: GroupID { store.group }
    var id: ReplicaID { store.replica }
    var leaderNode: NodeID { nodeOf(core.leader) ?? .none }
    var mayCopy: Bool { isLeader && core.canPropose && !isFailed }

    var isRaftGroup: Bool { store.isRaftGroup }

    /// Whether the replica is switching to a snapshot's store, during which nothing may be applied or served.
    var isInstallingSnapshot: Bool { store.isSwitching }
}
