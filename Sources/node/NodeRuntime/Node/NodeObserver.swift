import NodeCore
import ReplicationCore

/// Lets the simulator check invariants. It is called on the event loop and must not change the node. A daemon has none.
protocol NodeObserver: AnyObject {
    /// Called after the replica's Raft core has handled an event, and before the resulting `effects` are performed.
    func didStep(_ replica: GroupReplica)
    /// Called after the engine has applied the entries' batch, while `store.changes` still describes it.
    func didApply(_ entries: ArraySlice<LogEntry>, at replica: GroupReplica)
    func didCreate(_ replica: GroupReplica)
    func willRemove(_ replica: GroupReplica)
    /// Called when the node accepts a router's request to a Raft group; `didAnswer` is called for its response. Neither
    /// is called for reads that a `ReadLane` answers.
    func didAccept(_ request: Waiter)
    func didAnswer(_ request: Waiter)
    func didViolate(_ invariant: StaticString, at replica: RaftDriver)
}
