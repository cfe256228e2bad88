import NodeCore
import ReplicationCore

/// Lets the simulator check invariants. It is called on the event loop and must not change the node. A daemon has none.
protocol NodeObserver: AnyObject {
    /// The replica's core has handled an event. Its `effects` have not been performed yet.
    func didStep(_ replica: GroupReplica)
    /// Called after the engine has applied the entries' batch, while `store.changes` still describes it.
    func didApply(_ entries: ArraySlice<LogEntry>, at replica: GroupReplica)
    func didCreate(_ replica: GroupReplica)
    func willRemove(_ replica: GroupReplica)
    /// Called, like `didAnswer`, for each router request to a Raft group, except reads that a read lane answers.
    func didAccept(_ request: Waiter)
    func didAnswer(_ request: Waiter)
    func didViolate(_ invariant: StaticString, at replica: RaftDriver)
}
