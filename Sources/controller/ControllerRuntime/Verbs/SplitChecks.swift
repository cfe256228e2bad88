import ControllerCore
import EventLoop
import KVBase
import RPC
import ShardCore
import WireProtocol

/// Asks the leader of `_keys` whether it would accept a split, for a dry run. Only the leader knows whether the table
/// holds pages of large collections, which a split could separate from their keys. The core is not involved, because a
/// dry run must leave no trace in it.
final class SplitChecks {
    enum Verdict {
        case accepted
        case refused(DatabaseError)
        /// The leader did not answer in time.
        case unknown
    }

    private struct Check {
        var shard: ShardID
        var completion: (Verdict) -> Void
    }

    /// How long to wait for the leader, which is well below the timeout of clients.
    private static let timeout = Nanoseconds.seconds(3)
    private static let retryDelay = Nanoseconds.milliseconds(50)

    private let core: CoreDriver
    private let sessions: SessionTable
    /// The pending split checks, by the ID of the `NodeCommand` that asks the leader.
    private var pending: [UInt64: Check] = [:]
    /// The next command ID. It counts down, so that it never collides with the core's IDs, which count up from 1.
    private var nextID = UInt64.max

    init(core: CoreDriver, sessions: SessionTable) {
        self.core = core
        self.sessions = sessions
    }

    /// Asks the shard's leader whether it would accept a split, and calls `completion` once, within `timeout`.
    func check(_ shard: ShardID, completion: @escaping (Verdict) -> Void) {
        let id = nextID
        nextID -= 1
        pending[id] = Check(shard: shard, completion: completion)
        core.loop.schedule(after: Self.timeout) { [weak self] in self?.finish(id, .unknown) }
        send(id)
    }

    /// Handles a node's response to a split check, and ignores the outcomes of other commands.
    func receive(_ outcome: CommandOutcome) {
        guard pending[outcome.id] != nil else { return }
        guard let error = outcome.error else { return finish(outcome.id, .accepted) }
        if error.code == .refused { finish(outcome.id, .refused(error)) } else { retry(outcome.id) }
    }

    private func send(_ id: UInt64) {
        guard let check = pending[id] else { return }
        guard let controller = core.controller, let shard = controller.shards[check.shard],
            let group = controller.groups[shard.group], group.hasLeader,
            let node = controller.nodes[group.leader.node],
            let connection = node.connection.flatMap({ sessions[$0]?.connection })
        else { return retry(id) }
        let message = NodeCommands(
            controllerTerm: controller.term, sequence: node.sequence,
            commands: [NodeCommand(id: id, action: .checkSplit(shard.group, shard.id))])
        connection.send(.nodeCommands) { message.encode(into: &$0) }
    }

    private func retry(_ id: UInt64) {
        core.loop.schedule(after: Self.retryDelay) { [weak self] in self?.send(id) }
    }

    private func finish(_ id: UInt64, _ verdict: Verdict) {
        pending.removeValue(forKey: id)?.completion(verdict)
    }
}
