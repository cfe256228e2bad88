// The points at which the simulator checks invariants that span replicas or requests.

import NodeCore
import ReplicationCore

/// Lets the simulator check invariants. It is called on the event loop and must not change the node. A daemon has none.
protocol NodeObserver: AnyObject {
    /// The replica's core has handled an event. Its `effects` have not been performed yet.
    func didStep(_ replica: GroupReplica)
    /// The engine has the batch, and `store.changes` still describes it.
    func didApply(_ entries: ArraySlice<LogEntry>, at replica: GroupReplica)
    func didCreate(_ replica: GroupReplica)
    func willRemove(_ replica: GroupReplica)
    /// These two cover routers' requests to groups with a leader, except reads that a lane answers.
    func didAccept(_ request: Waiter)
    func didAnswer(_ request: Waiter)
    func didViolate(_ invariant: StaticString, at replica: RaftDriver)
}
