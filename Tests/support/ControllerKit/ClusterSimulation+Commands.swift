// Passes the controller's commands to the fleet, injects faults, and checks that each is safe.

import KVBase
import NodeCore
import ShardCore

@testable import ControllerCore
@testable import FleetCore

extension ClusterSimulation {
    /// Nil if the node responds later, or never.
    func execute(_ command: NodeCommand, at index: Int) -> CommandOutcome? {
        let term = nodes[index].seenControllerTerm
        var outcome = CommandOutcome(id: command.id, controllerTerm: term, error: nil)
        switch command.action {
        case .createLearner where faults[index].isStuck: return nil
        case .shard(let group, let shardCommand):
            enqueue(shardCommand, in: group, at: index, controllerTerm: term, id: command.id)
            return nil
        case .listShards(let group): outcome.shards = states[group]?.state.inventories ?? []
        // Its voters are bound to a leader that only the controller does not hear.
        case .nominate(let group, _, _) where hasCutOffLeader(group): return outcome
        default: break
        }
        check(command.action, at: index)
        outcome.error =
            injectedError(for: command.action, at: index) ?? executeInFleet(command, at: index)
            ?? executeUnmodelled(command.action, at: index)
        return outcome
    }

    private func hasCutOffLeader(_ group: GroupID) -> Bool {
        guard let leader = fleet.groups[group]?.leaderNode else { return false }
        return faults[leader].isCutOff && fleet.hasMajority(group)
    }

    private func injectedError(for action: NodeCommand.Action, at index: Int) -> DatabaseError? {
        switch action {
        case .createReplica, .createLearner:
            faults[index].refusesReplicas ? DatabaseError(.storageFailed, "disk /a failed") : nil
        case .checkHandover:
            faults[index].refusesHandovers
                ? DatabaseError(.refused, "the records are missing") : nil
        default: nil
        }
    }

    private func executeInFleet(_ command: NodeCommand, at index: Int) -> DatabaseError? {
        let before = fleet.groups
        let error = fleet.execute(command, on: index).error
        switch command.action {
        case .replaceVoters(let id, _):
            checkVoters(of: id, before: before[id])
            checkLeader(of: id, before: before[id])
        case .nominate(let id, _, _), .transferLeadership(let id, _), .reform(let id, _, _, _):
            checkLeader(of: id, before: before[id])
        default: break
        }
        return error
    }

    /// The effects on shard ownership, records and quorum tables of a command that the fleet accepted.
    private func executeUnmodelled(_ action: NodeCommand.Action, at index: Int) -> DatabaseError? {
        switch action {
        case .createShard(let shard, let partitioning):
            return apply(
                .createShard(OwnedShard(shard: shard, partitioning: partitioning)), in: shard.group)
        case .dropShard(let shard):
            guard let replica = nodes[index].replica(of: shard.group), !replica.isRaftGroup else {
                return apply(.dropShard(shard), in: shard.group)
            }
            shells[index].ranges[replica.id]?.remove(shard.id)
        case .hold(let shard, _, let replica, let placement, let policy, let isFirst):
            return hold(shard, replica, placement, policy, isFirst: isFirst, at: index)
        case .restoreQuorumShard(let shard, let replica, _, _):
            return refill(shard, replica, at: index)
        case .write(let operation): return write(operation, at: index)
        case .removeReplica(_, let replica, _): shells[index].ranges[replica] = nil
        case .holdCopy(let group, let shard):
            holdCount += 1
            shells[index].digestsAsked[shard] = nil
            states[group]?.heldUntil[shard] = now + NodeCommand.holdTime
        case .pauseSnapshot: holdCount += 1
        default: break
        }
        return nil
    }

    // MARK: Checks

    private func check(_ action: NodeCommand.Action, at index: Int) {
        switch action {
        case .createReplica:
            if store.durable.nodes.first(where: { $0.id == nodes[index].id })?.isSpare != false {
                violations.append("spare told to host a replica")
            }
        case .removeReplica(let group, let replica, _):
            checkRemoval(of: replica)
            let isDissolved = !store.durable.groups.contains { $0.group.id == group }
            if fleet.groups[group]?.isVoter(replica) == true, !isDissolved {
                violations.append("voter \(replica) of group \(group) was removed")
            }
        default: break
        }
    }

    private func checkVoters(of id: GroupID, before: SimulatedGroup?) {
        let old = before?.voters.map(\.replica) ?? []
        let new = fleet.groups[id]?.voters.map(\.replica) ?? []
        let left = old.filter { !new.contains($0) }
        let isGrowth = new.count == old.count + 1 && left.isEmpty
        // A replica that no longer exists may leave without a successor.
        let isLoss =
            left.count == 1 && new.count == old.count - 1 && !nodes.contains { $0.holds(left[0]) }
        if new.count != old.count, !isGrowth, !isLoss {
            violations.append("voters \(old) were changed to \(new)")
        }
    }

    private func checkLeader(of id: GroupID, before: SimulatedGroup?) {
        guard let group = fleet.groups[id], group.leader != .none,
            group.leader != before?.leader || group.term != before?.term
        else { return }
        if !termsWon[id, default: []].insert(group.term).inserted {
            violations.append("two leaders of \(id)/\(group.term)")
        }
    }
}
