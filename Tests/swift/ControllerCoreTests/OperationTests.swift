// Operations against simulated nodes: with crashes at every stored step, cancellations at every
// moment, and nodes that die on the way.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct OperationTests {
    private func options(nodes: Int = 3, spares: Int = 1) -> ClusterSimulation.Options {
        var options = ClusterSimulation.Options()
        options.nodes = nodes
        options.spares = spares
        return options
    }

    private func placed(_ simulation: ClusterSimulation, on index: Int) -> [GroupID] {
        let id = simulation.nodes[index].id
        return simulation.store.durable.groups.map(\.group)
            .filter { $0.placements.contains { $0.node == id } }.map(\.id)
    }

    private func isSpare(_ simulation: ClusterSimulation, _ index: Int) -> Bool? {
        simulation.store.durable.nodes.first { $0.id == simulation.nodes[index].id }?.isSpare
    }

    @Test(arguments: ["node-1", "node-2", "node-3"])
    func replacesALiveNode(name: String) throws {
        let simulation = ClusterSimulation(seed: 1, options())
        simulation.run(for: .seconds(4))
        simulation.operate(1, .replace(node: name, group: nil, with: nil))
        simulation.run(for: .seconds(8))
        let response = try #require(simulation.operationResponses[RequestID(1)])
        let id = try response.get()
        let operations = simulation.store.durable.operations
        #expect(operations.first { $0.id == id }?.step == .done)
        #expect(operations.count { $0.kind == .replaceReplica && $0.step == .done } == 2)
        let index = simulation.nodes.firstIndex { $0.name == name } ?? 0
        #expect(placed(simulation, on: index) == [])
        #expect(simulation.nodes[index].replicas.isEmpty)
        #expect(placed(simulation, on: 3).count == 2)
        #expect(isSpare(simulation, 3) == false)
        #expect(simulation.controller?.nodes[simulation.nodes[index].id]?.stateName == "draining")
        let decisions = simulation.store.durable.decisions
        #expect(decisions.contains { $0.operation == id && $0.text.contains("replaces \(name)") })
        ControllerSimulationTests.expectConverged(simulation, "\(name)")
    }

    @Test func resumesAReplaceAfterACrashAtEveryStoredStep() {
        func cluster() -> ClusterSimulation {
            let simulation = ClusterSimulation(seed: 2, options())
            simulation.run(for: .seconds(4))
            return simulation
        }
        EveryMoment.crashController(storesMin: 12, in: cluster) { simulation in
            simulation.operate(1, .replace(node: "node-2", group: nil, with: nil))
            simulation.run(for: .seconds(6))
        } check: { simulation, comment in
            simulation.run(for: .seconds(12))
            // The request itself may have been lost with the first transaction.
            let whole = simulation.store.durable.operations.first { $0.kind == .replaceNode }
            guard whole != nil else { return }
            #expect(placed(simulation, on: 1) == [], comment)
            #expect(placed(simulation, on: 3).count == 2, comment)
            #expect(whole?.step == .done, comment)
        }
    }

    /// Otherwise a controller that dies at the wrong moment takes back what it told, and the next one gives
    /// the number to something else.
    @Test func tellsOnlyOfWhatIsStored() throws {
        let simulation = ClusterSimulation(seed: 9, options())
        simulation.run(for: .seconds(4))
        simulation.operate(1, .replace(node: "node-2", group: nil, with: nil))
        var untold = 0
        for _ in 0..<30_000 {
            let controller = try #require(simulation.controller)
            let durable = simulation.store.durable
            #expect(controller.storedOperations.map(\.record) == durable.operations)
            #expect(Array(controller.storedDecisions) == durable.decisions)
            let isBehind =
                controller.operations.count > durable.operations.count
                || controller.outbox.log.decisions.count > durable.decisions.count
            if isBehind { untold += 1 }
            simulation.run(for: .microseconds(100))
        }
        #expect(untold > 5)
        #expect(simulation.store.durable.operations.contains { $0.step == .done })
    }

    @Test func aDiskTakesInOneLargeReplicaAtATime() throws {
        var options = options()
        options.settings.groupsInitial = 3
        let simulation = ClusterSimulation(seed: 12, options)
        simulation.run(for: .seconds(4))
        simulation.fillGroups()
        // Two disks for three replicas.
        for number in UInt32(1)...3 {
            simulation.operate(
                UInt64(number),
                .replace(node: "node-2", group: GroupID(number), with: "node-4"))
        }
        var notes: Set<String> = []
        for _ in 0..<400 {
            simulation.run(for: .milliseconds(20))
            let open = try #require(simulation.controller).operations.open
            notes.formUnion(open.map(\.note))
            let arriving = open.filter {
                [.adding, .catchingUp, .swapping].contains($0.record.step)
            }
            #expect(Set(arriving.map(\.record.new.disk)).count == arriving.count)
        }
        #expect(
            notes.contains("waits for operation 1, which is copying a replica to the same disk"))
        #expect(simulation.store.durable.operations.map(\.step) == [.done, .done, .done])
        #expect(placed(simulation, on: 3).count == 3)
        ControllerSimulationTests.expectConverged(simulation, "\(simulation.log.suffix(20))")
    }

    @Test func operatorsReplacementsAreBoundedTogether() throws {
        var options = options(nodes: 6, spares: 4)
        options.settings.replacementsMax = 1
        let simulation = ClusterSimulation(seed: 13, options)
        simulation.run(for: .seconds(4))
        for (index, group) in simulation.store.durable.groups.prefix(2).enumerated() {
            let node = try #require(
                simulation.nodes.first { $0.id == group.group.placements[0].node })
            simulation.operate(
                UInt64(index + 1),
                .replace(node: node.name, group: group.group.id, with: "node-\(7 + index)"))
        }
        for _ in 0..<400 {
            simulation.run(for: .milliseconds(20))
            let arriving = try #require(simulation.controller).operations.open.count {
                [.adding, .catchingUp, .swapping].contains($0.record.step)
            }
            #expect(arriving <= 1)
        }
        #expect(simulation.store.durable.operations.map(\.step) == [.done, .done])
    }

    @Test func cancelsAtEveryMoment() {
        let moments = Array(0..<40) + stride(from: UInt64(40), to: 1_500, by: 20)
        let seen = EveryMoment.cancel(at: moments, settling: .seconds(8)) { time in
            let simulation = ClusterSimulation(seed: 3, options())
            simulation.run(for: .seconds(4))
            simulation.operate(
                1, .replace(node: "node-2", group: GroupID(1), with: "node-4"))
            simulation.run(for: .milliseconds(time))
            return simulation
        } check: { simulation, operation, comment in
            let isDone = operation?.step == .done
            #expect(placed(simulation, on: 3) == (isDone ? [GroupID(1)] : []), comment)
            #expect(isSpare(simulation, 3) == !isDone, comment)
        }
        #expect(seen.ends == [.cancelled, .done])
        #expect(seen.from.isSuperset(of: [.creating, .adding, .catchingUp, .swapping, .done]))
    }

    @Test func aSpareThatDiesOnTheWayIsFollowedByAnother() {
        var steps: Set<OperationRecord.Step> = []
        for delay in Array(0..<30) + stride(from: UInt64(30), to: 1_200, by: 40) {
            let simulation = ClusterSimulation(seed: 4, options(spares: 3))
            simulation.run(for: .seconds(4))
            // The first spare is dead before, the second dies on the way.
            simulation.crash(node: 3)
            simulation.run(for: .seconds(1))
            simulation.operate(1, .replace(node: "node-2", group: GroupID(1), with: nil))
            simulation.run(for: .milliseconds(delay))
            guard let record = simulation.controller?.operations.last?.record else {
                Issue.record("no operation")
                return
            }
            steps.insert(record.step)
            guard let first = simulation.nodes.firstIndex(where: { $0.id == record.new.node })
            else { return }
            #expect(first == 4 || first == 5)
            let second = first == 4 ? 5 : 4
            simulation.crash(node: first)
            simulation.run(for: .seconds(30))
            let end = simulation.store.durable.operations.first { $0.id == record.id }
            let comment: Comment = "the spare died after \(delay) ms in step \(record.step)"
            // Swapped in before it died, it is repaired like any other member.
            #expect(end?.step == .done, comment)
            #expect(placed(simulation, on: second) == [GroupID(1)], comment)
            #expect(placed(simulation, on: first) == [], comment)
            let skipped = simulation.store.durable.decisions.contains {
                $0.operation == record.id && $0.text.contains("skipped node-4: suspect")
            }
            #expect(skipped, comment)
            simulation.start(node: 3)
            simulation.start(node: first)
            simulation.run(for: .seconds(5))
            ControllerSimulationTests.expectConverged(simulation, comment)
        }
        #expect(steps.isSuperset(of: [.creating, .adding, .catchingUp]))
    }

    @Test func repairsAfterANodeStaysDown() {
        let simulation = ClusterSimulation(seed: 5, options(spares: 2))
        simulation.run(for: .seconds(4))
        simulation.crash(node: 1)
        // Down after 5 s of silence, repaired 5 s later.
        simulation.run(for: .seconds(9))
        #expect(simulation.store.durable.operations.isEmpty)
        simulation.run(for: .seconds(8))
        let operations = simulation.store.durable.operations
        #expect(operations.count == 2)
        #expect(operations.allSatisfy { $0.step == .done && $0.origin == "repair" })
        // One spare stands in for one node.
        #expect(Set(operations.map(\.new.node)).count == 1)
        #expect(placed(simulation, on: 1) == [])
        #expect(simulation.nodes[1].replicas.count == 2)
        simulation.start(node: 1)
        simulation.run(for: .seconds(4))
        #expect(simulation.nodes[1].replicas.isEmpty)
        ControllerSimulationTests.expectConverged(simulation, "repair")
    }

    /// Repair has replaced node-2 with the spare, and node-2 has been back for longer than `rebalance.quiet`.
    private func recovered() -> ClusterSimulation {
        let simulation = ClusterSimulation(seed: 5, options())
        simulation.run(for: .seconds(4))
        simulation.operate(1, .configure(name: "rebalance.quiet", value: "2s"))
        simulation.crash(node: 1)
        simulation.run(for: .seconds(20))
        simulation.start(node: 1)
        simulation.run(for: .seconds(20))
        return simulation
    }

    @Test func aRepairedNodeBecomesTheNextSpare() {
        let simulation = recovered()
        #expect(isSpare(simulation, 1) == true)
        #expect(placed(simulation, on: 1).isEmpty)
    }

    @Test(arguments: [false, true])
    func anOperatorHasTheLastWordOnARepairedNode(staysSpare: Bool) throws {
        let simulation = recovered()
        // Without this, a refill would hide a second return to the pool.
        simulation.operate(2, .configure(name: "rebalance", value: "propose"))
        simulation.operate(3, .setSpare(node: "node-2", staysSpare))
        simulation.run(for: .seconds(1))
        let response = try #require(simulation.operationResponses[RequestID(3)])
        _ = try response.get()
        simulation.crashController()
        simulation.run(for: .seconds(25))
        #expect(isSpare(simulation, 1) == staysSpare)
    }

    @Test func aNodeThatComesBackInTimeIsNotReplaced() {
        for delay in stride(from: UInt64(9_000), to: 12_000, by: 100) {
            let simulation = ClusterSimulation(seed: 6, options())
            simulation.run(for: .seconds(4))
            simulation.crash(node: 1)
            simulation.run(for: .milliseconds(delay))
            simulation.start(node: 1)
            simulation.run(for: .seconds(12))
            ControllerSimulationTests.expectConverged(simulation, "back after \(delay) ms")
        }
    }

    @Test func takesTheOneSpareThatIsFit() throws {
        let simulation = ClusterSimulation(seed: 11, options(nodes: 3, spares: 5))
        // Full, refusing, taking nothing in, dead, and fit.
        for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 1 << 38 }
        simulation.faults[3].freeBytes = 1 << 20
        simulation.faults[4].refusesReplicas = true
        simulation.nodes[5].isDeaf = true
        simulation.faults[7].freeBytes = 60 << 30
        simulation.run(for: .seconds(4))
        simulation.crash(node: 6)
        simulation.run(for: .seconds(1))
        simulation.operate(1, .replace(node: "node-1", group: GroupID(1), with: nil))
        simulation.run(for: .seconds(40))
        let record = try #require(simulation.store.durable.operations.first)
        #expect(record.step == .done)
        #expect(placed(simulation, on: 7) == [GroupID(1)])
        let why = simulation.store.texts { $0.operation != .none }
        #expect(Golden.mismatch(why, "unusable targets") == nil)
        for index in 3...6 { #expect(isSpare(simulation, index) == true) }
        simulation.start(node: 6)
        simulation.run(for: .seconds(3))
        ControllerSimulationTests.expectConverged(simulation, "spares")
    }

    /// A disk of the first spare hangs: nothing comes back of what is asked of it.
    @Test func aNodeThatNeverAnswersIsFollowedByAnother() throws {
        let simulation = ClusterSimulation(seed: 17, options(spares: 2))
        simulation.run(for: .seconds(4))
        simulation.faults[3].isStuck = true
        simulation.operate(1, .replace(node: "node-1", group: GroupID(1), with: "node-4"))
        simulation.run(for: .seconds(20))
        #expect(
            Golden.mismatch(simulation.controller?.operations.last?.note, "silent target") == nil)
        simulation.run(for: .seconds(15))
        #expect(simulation.store.durable.operations.map(\.step) == [.done])
        #expect(placed(simulation, on: 4) == [GroupID(1)])
        let why = simulation.store.texts { $0.operation != .none }
        #expect(Golden.mismatch(why, "creation timeout") == nil)
        #expect(isSpare(simulation, 3) == true)
        simulation.faults[3].isStuck = false
        ControllerSimulationTests.expectConverged(simulation, "a stuck spare")
    }

    /// The time in which it waits for its turn does not count.
    @Test func whatWaitsForItsTurnIsNotGivenUp() throws {
        var options = options(nodes: 6, spares: 2)
        options.settings.replacementsMax = 1
        let simulation = ClusterSimulation(seed: 18, options)
        simulation.run(for: .seconds(4))
        // The first one takes nothing in for half a minute.
        simulation.nodes[6].isDeaf = true
        for (index, group) in simulation.store.durable.groups.map(\.group).enumerated() {
            let node = try #require(simulation.nodes.first { $0.id == group.placements[0].node })
            simulation.operate(
                UInt64(index + 1),
                .replace(node: node.name, group: group.id, with: "node-\(7 + index)"))
        }
        simulation.run(for: .seconds(60))
        let why = simulation.store.durable.decisions.map(\.text)
        #expect(!why.contains { $0.contains("node-8 did not create") })
        #expect(placed(simulation, on: 7).contains(GroupID(2)))
    }

    @Test func failsWhenNoNodeIsFit() throws {
        let simulation = ClusterSimulation(seed: 12, options())
        simulation.run(for: .seconds(4))
        simulation.faults[3].refusesReplicas = true
        simulation.operate(1, .replace(node: "node-1", group: GroupID(1), with: nil))
        simulation.run(for: .seconds(5))
        let record = try #require(simulation.store.durable.operations.first)
        #expect(record.step == .failed)
        #expect(Golden.mismatch(record.outcome, "no target left") == nil)
        #expect(isSpare(simulation, 3) == true)
        ControllerSimulationTests.expectConverged(simulation, "no spare")
    }

    @Test func repairsAReplicaWhoseDiskFailed() {
        let simulation = ClusterSimulation(seed: 13, options())
        for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 1 << 36 }
        simulation.run(for: .seconds(4))
        simulation.failDisk(node: 1)
        simulation.run(for: .seconds(10))
        #expect(placed(simulation, on: 1) == [])
        #expect(placed(simulation, on: 3).count == 2)
        let why = simulation.store.texts { $0.operation != .none }
        #expect(Golden.mismatch(why, "failed disk") == nil)
    }

    /// A disk was changed for an empty one: no other node is free, so the replicas are made anew there.
    @Test func replicasOfAnEmptiedDiskAreMadeAnewInTheirPlace() {
        let simulation = ClusterSimulation(seed: 15, options(spares: 0))
        for index in simulation.nodes.indices { simulation.faults[index].freeBytes = 1 << 36 }
        simulation.run(for: .seconds(4))
        let before = simulation.nodes[1].replicas.map(\.id)
        #expect(!before.isEmpty)
        simulation.loseReplicas(node: 1)
        simulation.run(for: .seconds(30))
        let after = simulation.nodes[1].replicas.map(\.id)
        #expect(after.count == before.count)
        #expect(!after.contains(where: before.contains))
        #expect(placed(simulation, on: 1).count == before.count)
        ControllerSimulationTests.expectConverged(simulation, "emptied disk")
    }

    /// Its disk failed before the groups were formed.
    @Test func aReplicaThatWasNeverCreatedIsReplaced() {
        let simulation = ClusterSimulation(seed: 19, options())
        simulation.faults[1].refusesReplicas = true
        simulation.run(for: .seconds(20))
        #expect(simulation.store.durable.groups.map(\.group.state) == [.active, .active])
        #expect(placed(simulation, on: 1).count == 2)
        simulation.run(for: .seconds(20))
        #expect(placed(simulation, on: 1) == [])
        #expect(placed(simulation, on: 3).count == 2)
        #expect(simulation.controller?.records.obstacleToRebalance() == nil)
    }

    /// A node is to be emptied, and its replicas could only be made anew where they were.
    @Test func onlyAReplicaIsMadeAnewInItsPlace() throws {
        var options = options(spares: 0)
        options.settings.repairs = false
        let simulation = ClusterSimulation(seed: 16, options)
        simulation.run(for: .seconds(4))
        simulation.loseReplicas(node: 1)
        simulation.run(for: .seconds(2))
        let advice = "kvctl replace --group 1 --replica node-2"
        simulation.operate(1, .replace(node: "node-2", group: nil, with: nil))
        #expect(simulation.refusal(1).contains(advice))
        simulation.operate(2, .drain(node: "node-2"))
        #expect(simulation.refusal(2).contains(advice))
        // What a plan names can be asked for.
        simulation.operate(3, .replace(node: "node-1", group: GroupID(1), with: "node-1"))
        #expect(Golden.mismatch(simulation.refusal(3), "same node") == nil)
        simulation.operate(4, .replace(node: "node-2", group: GroupID(1), with: "node-2"))
        simulation.run(for: .seconds(10))
        #expect(simulation.refusal(4) == "no error")
        #expect(simulation.nodes[1].replicas.map(\.group) == [GroupID(1)])
    }

    /// Its old replica has left the group by then, and the new one has not come.
    @Test func aNodeThatDiesWhileItsReplicaIsMadeAnewIsReplaced() {
        let simulation = ClusterSimulation(seed: 15, options(nodes: 4, spares: 0))
        simulation.crash(node: 3)
        simulation.run(for: .seconds(4))
        simulation.loseReplicas(node: 1)
        simulation.run(for: .seconds(30)) {
            simulation.fleet.groups.elements.contains { $0.voters.count == 2 }
        }
        simulation.crash(node: 1)
        simulation.run(for: .seconds(20))
        #expect(!placed(simulation, on: 1).isEmpty)
        simulation.start(node: 3)
        simulation.run(for: .seconds(30))
        #expect(placed(simulation, on: 1) == [])
        #expect(placed(simulation, on: 3).count == 2)
    }

    @Test func aWipedNodesPlacesAreFilled() {
        let simulation = ClusterSimulation(seed: 14, options())
        simulation.run(for: .seconds(4))
        simulation.wipe(node: 1)
        simulation.start(node: 1)
        simulation.run(for: .seconds(20))
        let placed = simulation.store.durable.groups.flatMap { $0.group.placements }.map(\.node)
        let names = simulation.store.durable.nodes.filter { placed.contains($0.id) }.map(\.name)
        #expect(names.allSatisfy { !$0.contains("~") }, "\(names)")
        ControllerSimulationTests.expectConverged(simulation, "wiped")
    }

    @Test func repairCanBeOff() {
        var options = options()
        options.settings.repairs = false
        let simulation = ClusterSimulation(seed: 7, options)
        simulation.run(for: .seconds(4))
        simulation.crash(node: 1)
        simulation.run(for: .seconds(30))
        #expect(simulation.store.durable.operations.isEmpty)
    }

    @Test func drainsToWhereverIsRoom() {
        var options = options(nodes: 5, spares: 1)
        options.settings.groupsInitial = 5
        let simulation = ClusterSimulation(seed: 8, options)
        simulation.run(for: .seconds(4))
        #expect(!placed(simulation, on: 0).isEmpty)
        simulation.operate(1, .drain(node: "node-1"))
        simulation.run(for: .seconds(15))
        #expect(placed(simulation, on: 0) == [])
        #expect(placed(simulation, on: 5) == [], "the spare is not needed")
        #expect(simulation.store.durable.held == [simulation.nodes[0].id])
        ControllerSimulationTests.expectConverged(simulation, "drain")
        simulation.operate(2, .endDrain(node: "node-1"))
        simulation.run(for: .seconds(1))
        #expect(simulation.store.durable.held == [])
    }

    /// Else the node would be switched off with a replica on it.
    @Test func aDrainWaitsForWhatIsOnItsWayToItsNode() throws {
        let simulation = ClusterSimulation(seed: 8, options(nodes: 3, spares: 2))
        simulation.run(for: .seconds(4))
        simulation.operate(1, .replace(node: "node-1", group: GroupID(1), with: "node-4"))
        simulation.run(for: .seconds(8))
        simulation.operate(2, .replace(node: "node-1", group: GroupID(2), with: "node-4"))
        simulation.run(for: .seconds(1)) { simulation.operationResponses[RequestID(2)] != nil }
        let coming = try #require(simulation.operationResponses[RequestID(2)]).get()
        simulation.operate(3, .pause(coming))
        simulation.operate(4, .drain(node: "node-4"))
        simulation.run(for: .seconds(10))
        let drain = try #require(simulation.operationResponses[RequestID(4)]).get()
        #expect(placed(simulation, on: 3) == [])
        let note = simulation.controller?.operations[drain]?.note
        #expect(Golden.mismatch(note, "drain waits for a copy") == nil)
        simulation.operate(5, .resume(coming))
        simulation.run(for: .seconds(15))
        #expect(simulation.store.durable.operations.allSatisfy { $0.step == .done })
        #expect(placed(simulation, on: 3) == [])
        ControllerSimulationTests.expectConverged(simulation, "drain")
    }

    @Test func transfersLeaders() throws {
        let simulation = ClusterSimulation(seed: 9, options())
        simulation.run(for: .seconds(4))
        let leader = try #require(simulation.leader(of: GroupID(1)))
        let other = try #require(simulation.nodes.first { $0.id != leader && !$0.isSpare })
        simulation.operate(1, .transfer(GroupID(1), node: other.name))
        simulation.run(for: .seconds(2))
        #expect(simulation.leader(of: GroupID(1)) == other.id)
        #expect(simulation.store.durable.operations.map(\.step) == [.done])
        ControllerSimulationTests.expectConverged(simulation, "transfer")
        simulation.operate(2, .transfer(GroupID(1), node: other.name))
        #expect(Golden.mismatch(simulation.refusal(2), "already the leader") == nil)
        let third = try #require(
            simulation.nodes.first { $0.id != leader && $0.id != other.id && !$0.isSpare })
        simulation.operate(3, .maintenance(node: third.name, for: .seconds(60)))
        simulation.run(for: .seconds(1))
        simulation.operate(4, .transfer(GroupID(1), node: third.name))
        #expect(simulation.refusal(4).contains("kvctl node maintenance \(third.name) --end"))
    }

    @Test func aRemovedNodeIsNoAdvice() {
        let simulation = ClusterSimulation(seed: 12, options(nodes: 3, spares: 1))
        simulation.run(for: .seconds(4))
        simulation.operate(1, .replace(node: "node-1", group: GroupID(1), with: nil))
        simulation.operate(2, .replace(node: "node-1", group: GroupID(2), with: nil))
        simulation.run(for: .seconds(5))
        simulation.operate(3, .reverse(OperationID(1)))
        #expect(simulation.refusal(3).hasSuffix("--replica node-4 --with node-1"))
        simulation.crash(node: 0)
        simulation.run(for: .seconds(10))
        simulation.operate(4, .removeNode("node-1"))
        simulation.run(for: .seconds(1))
        simulation.operate(5, .reverse(OperationID(1)))
        #expect(Golden.mismatch(simulation.refusal(5), "removed node") == nil)
        #expect(simulation.refusal(5).hasSuffix("--replica node-4"))
    }

    @Test func refusalsSayWhatWouldWork() {
        let simulation = ClusterSimulation(seed: 10, options(nodes: 3, spares: 1))
        simulation.run(for: .seconds(4))
        simulation.operate(1, .replace(node: "node-9", group: nil, with: nil))
        #expect(Golden.mismatch(simulation.refusal(1), "unknown node") == nil)
        simulation.operate(2, .replace(node: "node-1", group: nil, with: "node-2"))
        #expect(Golden.mismatch(simulation.refusal(2), "unknown target") == nil)
        simulation.operate(3, .replace(node: "node-4", group: nil, with: nil))
        #expect(Golden.mismatch(simulation.refusal(3), "empty node") == nil)
        simulation.operate(11, .drain(node: "node-4"))
        #expect(Golden.mismatch(simulation.refusal(11), "no replica") == nil)
        simulation.operate(4, .replace(node: "node-1", group: GroupID(1), with: nil))
        simulation.operate(5, .replace(node: "node-2", group: GroupID(1), with: nil))
        #expect(simulation.refusal(5).contains("kvctl ops cancel 1"))
        simulation.operate(6, .transfer(GroupID(2), node: "node-4"))
        #expect(Golden.mismatch(simulation.refusal(6), "not a member") == nil)
        simulation.operate(7, .cancel(OperationID(99)))
        #expect(simulation.refusal(7).contains("kvctl ops list"))
        simulation.operate(10, .transfer(GroupID(99), node: "node-1"))
        #expect(Golden.mismatch(simulation.refusal(10), "unknown group") == nil)
        simulation.operate(12, .drain(node: "node-4"))
        #expect(Golden.mismatch(simulation.refusal(12), "incoming copy") == nil)
        #expect(simulation.nodes[3].isSpare, "no spare leaves the pool for nothing")
        simulation.run(for: .seconds(3))
        for index in 0..<2 { simulation.crash(node: index) }
        simulation.run(for: .seconds(1))
        simulation.operate(8, .replace(node: "node-3", group: GroupID(2), with: nil))
        #expect(Golden.mismatch(simulation.refusal(8), "no quorum 1") == nil)
        simulation.operate(9, .drain(node: "node-3"))
        #expect(Golden.mismatch(simulation.refusal(9), "no quorum 2") == nil)
        simulation.run(for: .seconds(1))
        let refused = simulation.store.durable.decisions.filter { $0.text.hasPrefix("refused") }
        #expect(refused.count == 11)
    }

    @Test(arguments: 0..<20)
    func survivesChaos(seed: UInt64) {
        var draw = SeededRandom(seed: seed &+ 1_000)
        var options = options(nodes: 3 + Int(draw.below(3)), spares: 1 + Int(draw.below(3)))
        options.settings.groupsInitial = 1 + Int(draw.below(3))
        options.settings.repairAfter = .seconds(1)
        options.settings.nodeDownAfter = .seconds(2)
        options.lostPerMille = draw.chance(1, in: 2) ? draw.below(200) : 0
        let simulation = ClusterSimulation(seed: seed, options)
        simulation.run(for: .seconds(4))
        let count = UInt64(options.nodes + options.spares)
        for number in 1...60 as ClosedRange<UInt64> {
            simulation.run(for: .milliseconds(draw.below(900)))
            let node = Int(draw.below(count))
            let name = "node-\(node + 1)"
            switch draw.below(12) {
            case 0, 1: simulation.crash(node: node)
            case 2, 3, 4: simulation.start(node: node)
            case 5: simulation.disconnect(node)
            case 6: simulation.crashController()
            case 7:
                simulation.operate(
                    number, .replace(node: name, group: GroupID(1), with: nil))
            case 8: simulation.operate(number, .replace(node: name, group: nil, with: nil))
            case 9: simulation.operate(number, .drain(node: name))
            case 10: simulation.operate(number, .endDrain(node: name))
            default:
                let last = simulation.controller?.operations.last?.record.id ?? OperationID(1)
                simulation.operate(number, .cancel(last))
            }
        }
        simulation.lostPerMille = 0
        for index in simulation.nodes.indices { simulation.start(node: index) }
        simulation.run(for: .seconds(10))
        // Operations that wait for room that never comes are stopped by their operator.
        for status in simulation.controller?.operations.open ?? []
        where status.record.kind != .replaceReplica {
            simulation.operate(900 + UInt64(status.record.id.rawValue), .cancel(status.record.id))
        }
        simulation.run(for: .seconds(20))
        ControllerSimulationTests.expectConverged(simulation, "seed \(seed)")
    }
}
