// What simulated nodes do: they register, and carry out the commands of the controller.

import KVBase
import NodeCore
import ShardCore

@testable import ControllerCore

extension ClusterSimulation {
    func connect(_ index: Int) -> Happening {
        .connect(index, incarnation: nodes[index].incarnation)
    }

    func register(_ index: Int) {
        guard controller != nil, !nodes[index].isCutOff else {
            schedule(.milliseconds(50), connect(index))
            return
        }
        guard isAdmitted(index) else {
            // The hellos do not go together.
            schedule(.milliseconds(500), connect(index))
            return
        }
        connectionsIssued += 1
        let connection = ConnectionID(connectionsIssued)
        nodes[index].connection = connection
        let node = nodes[index]
        tellLevels(index, isGreeting: true)
        let host = options.hosts.dropFirst(index).first ?? node.name
        var registration = NodeRegistration(
            node: node.id, cluster: node.cluster, incarnation: node.incarnation, name: node.name,
            rpcAddress: "\(host):7000", adminAddress: "\(node.name):7001", zone: node.zone,
            isSpare: node.isSpare, diskPaths: ["/a", "/b"])
        registration.levels = FormatVersionRange(
            lowest: node.levels.onDisk.inForce.rawValue, highest: node.highest.rawValue)
        schedule(
            .microseconds(300), .toController(.register(connection, registration), life: life))
    }

    func receive(_ effect: ControllerEffect, at index: Int) {
        switch effect {
        case .admit(let connection, let admission):
            guard nodes[index].connection == connection else { return }
            if nodes[index].id != .none, nodes[index].id != admission.node {
                violations.append("\(nodes[index].name) got a second identity")
            }
            if nodes[index].id == .none {
                nodes[index].levels.written(nodes[index].levels.wanted)
            }
            nodes[index].id = admission.node
            nodes[index].cluster = admission.cluster
            nodes[index].isAdmitted = true
            checkLevels()
            markDisks(index)
            schedule(.milliseconds(1), .beat(index, incarnation: nodes[index].incarnation))
        case .reject(let connection, _):
            guard nodes[index].connection == connection else { return }
            nodes[index].connection = nil
            nodes[index].isAdmitted = false
            schedule(
                .microseconds(200), .toController(.connectionClosed(connection), life: life))
            schedule(.milliseconds(100), connect(index))
        case .send(_, let batch):
            guard batch.controllerTerm >= nodes[index].seenControllerTerm else { return }
            nodes[index].seenControllerTerm = batch.controllerTerm
            if let duties = batch.duties { nodes[index].duties = duties }
            var outcomes: [CommandOutcome] = []
            for command in batch.commands {
                if nodes[index].isStuck, case .createLearner = command.action { continue }
                if case .shard(let group, let shardCommand) = command.action {
                    enqueue(
                        shardCommand, in: group, at: index, controllerTerm: batch.controllerTerm,
                        id: command.id)
                } else if case .tellShards(let group) = command.action {
                    outcomes.append(
                        CommandOutcome(
                            id: command.id, controllerTerm: batch.controllerTerm, error: nil,
                            shards: states[group]?.state.holdings ?? []))
                } else {
                    outcomes.append(
                        CommandOutcome(
                            id: command.id, controllerTerm: batch.controllerTerm,
                            error: carryOut(command.action, at: index)))
                }
            }
            guard !outcomes.isEmpty, let connection = nodes[index].connection else { return }
            if !random.chance(lostPerMille, in: 1_000) {
                schedule(
                    .microseconds(300),
                    .toController(.outcomes(connection, outcomes), life: life))
            }
            beat(index)
        default: break
        }
    }

    private func carryOut(_ action: NodeCommand.Action, at index: Int) -> DatabaseError? {
        switch action {
        case .createReplica(let group, let replica):
            if store.durable.nodes.first(where: { $0.id == nodes[index].id })?.isSpare != false {
                violations.append("spare told to host a replica")
            }
            if group.isLed, memberships[group.id] == nil {
                memberships[group.id] = Members(voters: group.placements.map(\.replica))
            }
            return create(replica, of: group, at: index)
        case .createLearner(let group, let placement):
            return create(placement.replica, of: group, at: index)
        case .addLearner(let group, let placement):
            guard nodes[index].leads[group] != nil, hasMajority(group) else {
                return DatabaseError(.notLeader, "not leader")
            }
            guard memberships[group]?.voters.contains(placement.replica) != true else {
                return DatabaseError(.refused, "is a voter")
            }
            if memberships[group]?.learners.contains(placement.replica) == false {
                memberships[group]?.learners.append(placement.replica)
            }
            return nil
        case .removeLearner(let group, let replica):
            guard nodes[index].leads[group] != nil, hasMajority(group) else {
                return DatabaseError(.notLeader, "not leader")
            }
            guard memberships[group]?.voters.contains(replica) != true else {
                return DatabaseError(.refused, "is a voter")
            }
            memberships[group]?.learners.removeAll { $0 == replica }
            return nil
        case .replaceVoters(let group, let voters):
            return swap(group, to: voters.map(\.replica), at: index)
        case .removeReplica(let group, let replica, _):
            let voters = memberships[group]?.voters ?? []
            checkRemoval(of: replica)
            let isDissolved = !store.durable.groups.contains { $0.group.id == group }
            if voters.contains(replica), !isDissolved {
                violations.append("voter \(replica) of group \(group) was removed")
            }
            guard nodes[index].leads[group] == nil || voters.count == 1 || !hasMajority(group)
            else { return DatabaseError(.refused, "it still leads") }
            if nodes[index].replicas.contains(where: { $0.replica.id == replica }) {
                nodes[index].leads[group] = nil
            }
            nodes[index].replicas.removeAll { $0.replica.id == replica }
            nodes[index].ranges[replica] = nil
            nodes[index].buried.insert(replica)
            return nil
        case .nominate(let group, let replica, let term):
            // Its voters are bound to a leader that only the controller does not hear.
            let isLed = nodes.contains { $0.isCutOff && $0.isRunning && $0.leads[group] != nil }
            return isLed && hasMajority(group) ? nil : elect(group, replica, term, at: index)
        case .transferLeadership(let group, let to):
            guard let term = nodes[index].leads[group],
                let target = nodes.firstIndex(where: {
                    $0.isRunning && $0.replicas.contains { $0.replica.id == to }
                })
            else { return DatabaseError(.notLeader, "not leader") }
            return elect(group, to, term.next(), at: target)
        case .createShard(let shard, let partitioning):
            guard nodes[index].leads[shard.group] != nil else {
                return DatabaseError(.notLeader, "not leader")
            }
            return apply(
                .createShard(OwnedShard(shard: shard, partitioning: partitioning)), in: shard.group)
        case .hold(let shard, _, let replica, let placement, let terms, let isFirst):
            return hold(shard, replica, placement, terms, isFirst: isFirst, at: index)
        case .dropShard(let shard):
            if store.durable.groups.first(where: { $0.group.id == shard.group })?.group.isLed
                == false
            {
                return drop(shard, at: index)
            }
            guard nodes[index].leads[shard.group] != nil else {
                return DatabaseError(.notLeader, "not leader")
            }
            return apply(.dropShard(shard), in: shard.group)
        case .holdCopy(let group, let shard):
            holdCount += 1
            nodes[index].digestsAsked[shard] = nil
            states[group]?.heldUntil[shard] = now + .seconds(3)
            return nil
        case .holdFill:
            holdCount += 1
            return nil
        case .reform(let group, let replica, let term, let voters):
            guard leaderHeard(of: group, on: nodes[index].side) == .none else { return nil }
            memberships[group] = Members(voters: voters.map(\.replica))
            return elect(group, replica, term, at: index)
        case .refill(let shard, let replica, _, _): return refill(shard, replica, at: index)
        case .setAside, .renewPages, .fillFrom, .readFrom, .probeSource: return nil
        case .write(let operation): return write(operation, at: index)
        case .mark(let group):
            if nodes[index].replicas.contains(where: { $0.group.id == group && !$0.group.isLed }) {
                return nil
            }
            guard nodes[index].leads[group] != nil, hasMajority(group) else {
                return DatabaseError(.notLeader, "not leader")
            }
            for node in nodes.indices where !nodes[node].isDeaf {
                for slot in nodes[node].replicas.indices
                where nodes[node].replicas[slot].group.id == group {
                    let last = nodes[node].replicas[slot].replica.lastIndex
                    nodes[node].replicas[slot].replica.lastIndex = last.next()
                }
            }
            return nil
        case .shard, .tellShards: preconditionFailure("has an outcome of its own")
        }
    }
}
