// The connections of the fleet's nodes to the controller.

import KVBase
import NodeCore
import ShardCore

@testable import ControllerCore
@testable import FleetCore

extension ClusterSimulation {
    func connect(_ index: Int) -> Happening {
        .connect(index, incarnation: nodes[index].incarnation)
    }

    func register(_ index: Int) {
        guard controller != nil, !faults[index].isCutOff else {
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
        shells[index].connection = connection
        sendFormatVersions(index, isGreeting: true)
        var registration = nodes[index].registration(
            formatVersion: shells[index].formatVersions.onDisk.finalized)
        registration.formatVersions.highest = shells[index].highest.rawValue
        schedule(
            .microseconds(300), .toController(.register(connection, registration), life: life))
    }

    func receive(_ effect: ControllerEffect, at index: Int) {
        switch effect {
        case .admit(let connection, let admission):
            guard shells[index].connection == connection else { return }
            if nodes[index].id != .none, nodes[index].id != admission.node {
                violations.append("\(nodes[index].name) got a second identity")
            }
            if nodes[index].id == .none {
                shells[index].formatVersions.written(shells[index].formatVersions.wanted)
            }
            fleet.admit(index, as: admission.node, cluster: admission.cluster)
            shells[index].isAdmitted = true
            checkLevels()
            markDisks(index)
            schedule(.milliseconds(1), .beat(index, incarnation: nodes[index].incarnation))
        case .reject(let connection, _):
            guard shells[index].connection == connection else { return }
            shells[index].connection = nil
            shells[index].isAdmitted = false
            schedule(
                .microseconds(200), .toController(.connectionClosed(connection), life: life))
            schedule(.milliseconds(100), connect(index))
        case .send(_, let batch):
            guard fleet.accept(batch, on: index) else { return }
            if let assignments = batch.assignments { shells[index].assignments = assignments }
            let outcomes = batch.commands.compactMap { execute($0, at: index) }
            guard !outcomes.isEmpty, let connection = shells[index].connection else { return }
            if !random.chance(lostPerMille, in: 1_000) {
                schedule(
                    .microseconds(300),
                    .toController(.outcomes(connection, outcomes), life: life))
            }
            beat(index)
        default: break
        }
    }
}
