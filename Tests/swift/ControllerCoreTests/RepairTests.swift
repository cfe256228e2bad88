// What repair does, and leaves alone, when more than one thing goes wrong.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct RepairTests {
    private func cluster(
        seed: UInt64, nodes: Int, spares: Int = 0, zones: [String] = [],
        _ change: (inout ClusterSimulation.Options) -> Void = { _ in }
    ) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.nodes = nodes
        options.spares = spares
        options.zones = zones
        change(&options)
        let simulation = ClusterSimulation(seed: seed, options)
        simulation.run(for: .seconds(4))
        return simulation
    }

    /// The zones of each group's replicas.
    private func zones(_ simulation: ClusterSimulation) -> [[String]] {
        simulation.store.durable.groups.map { record in
            record.group.placements.map { placement in
                simulation.nodes.first { $0.id == placement.node }?.zone ?? "?"
            }.sorted()
        }
    }

    private func placed(_ simulation: ClusterSimulation, on index: Int) -> [GroupID] {
        simulation.store.durable.groups.map(\.group)
            .filter { $0.placements.contains { $0.node == simulation.nodes[index].id } }.map(\.id)
    }

    private func index(_ simulation: ClusterSimulation, of node: NodeID) -> Int {
        simulation.nodes.firstIndex { $0.id == node } ?? 0
    }

    private func why(_ simulation: ClusterSimulation) -> [String] {
        simulation.store.durable.decisions.map(\.text)
    }

    private func operations(_ simulation: ClusterSimulation) -> [String] {
        simulation.store.durable.operations.map { "\($0.id) \($0.origin) \($0.kind) \($0.step)" }
    }

    // MARK: Room

    @Test func aGroupLacksAReplicaRatherThanFillingADisk() throws {
        let simulation = cluster(seed: 6, nodes: 4)
        for index in simulation.nodes.indices {
            simulation.faults[index].freeBytes = (256 << 20) + (1 << 20)
        }
        simulation.run(for: .seconds(1))
        let group = try #require(simulation.store.durable.groups.first?.group)
        let dead = index(simulation, of: group.placements[0].node)
        simulation.crash(node: dead)
        simulation.run(for: .seconds(30))
        #expect(operations(simulation) == [])
        #expect(placed(simulation, on: dead).contains(group.id))
        #expect(Golden.mismatch(simulation.store.notices(), "reserved space") == nil)
        // What a plan or a rule has found is no word of an operator.
        let found = simulation.nodes.first { node in
            !group.placements.contains { $0.node == node.id }
        }
        simulation.operate(
            2,
            .replace(
                node: simulation.nodes[dead].name, group: group.id, with: found?.name,
                isNamed: false))
        #expect(Golden.mismatch(simulation.refusal(2), "reserved space refusal") == nil)
        // An operator who names a node is obeyed.
        let other = try #require(
            simulation.nodes.first { node in
                !group.placements.contains { $0.node == node.id }
            })
        simulation.operate(
            1, .replace(node: simulation.nodes[dead].name, group: group.id, with: other.name))
        simulation.run(for: .seconds(5))
        #expect(!placed(simulation, on: dead).contains(group.id))
    }

    /// Its leader is new, and so is the controller: nobody has counted it yet.
    @Test func aGroupThatIsNotCountedIsAsLargeAsItsDisksAllow() throws {
        let simulation = cluster(seed: 6, nodes: 4)
        simulation.request(1, ControllerSimulationTests.create("t"))
        for index in simulation.nodes.indices {
            simulation.faults[index].freeBytes = 60 << 30
            simulation.faults[index].dataBytes = 500 << 30
        }
        simulation.run(for: .seconds(1))
        let shard = try #require(simulation.store.durable.shards.first)
        let group = try #require(
            simulation.store.durable.groups.first { $0.group.id == shard.group }?.group)
        let dead = index(simulation, of: group.placements[0].node)
        simulation.crash(node: dead)
        simulation.run(for: .seconds(30))
        #expect(placed(simulation, on: dead) == [group.id], "\(operations(simulation))")
        #expect(Golden.mismatch(simulation.store.notices(), "unknown size") == nil)
        simulation.sizes[shard.id] = ShardReport(
            shard: shard.id, epoch: shard.epoch, bytes: 1 << 30, records: 1)
        simulation.run(for: .seconds(10))
        #expect(placed(simulation, on: dead) == [], "\(operations(simulation))")
    }

    @Test func fullDisksGiveReplicasAwayHoweverManyThereAre() {
        var options = ClusterSimulation.Options()
        options.nodes = 4
        let simulation = ClusterSimulation(seed: 18, options)
        simulation.crash(node: 3)
        simulation.run(for: .seconds(5))
        for index in 0..<3 {
            simulation.nodes[index].isFull = true
            simulation.faults[index].freeBytes = 0
        }
        simulation.run(for: .seconds(10))
        #expect(simulation.controller?.nodes.elements.count { $0.isDegraded } == 3)
        #expect(simulation.controller?.records.obstacleToRebalance() == nil)
        simulation.faults[3].freeBytes = 1 << 39
        simulation.start(node: 3)
        simulation.run(for: .seconds(60))
        #expect(placed(simulation, on: 3).count == 2, "\(why(simulation).suffix(10))")
        #expect(simulation.controller?.repairWait == nil)
    }

    // MARK: Shares

    @Test func withoutSparesAllShareWhatADeadNodeHeld() {
        let simulation = cluster(seed: 19, nodes: 6) { $0.settings.groupsInitial = 12 }
        let counts = { simulation.nodes.indices.map { placed(simulation, on: $0).count } }
        #expect(counts() == [6, 6, 6, 6, 6, 6])
        simulation.crash(node: 0)
        simulation.run(for: .seconds(40))
        #expect(counts()[0] == 0, "\(operations(simulation))")
        #expect(counts().max() ?? 0 <= 8, "\(counts())")
    }

    @Test func oneSpareStandsInForADeadNode() {
        let simulation = cluster(seed: 20, nodes: 6, spares: 2) {
            $0.settings.groupsInitial = 12
        }
        simulation.crash(node: 0)
        simulation.run(for: .seconds(40))
        let counts = [0, 6, 7].map { placed(simulation, on: $0).count }
        #expect(counts == [0, 6, 0] || counts == [0, 0, 6], "\(operations(simulation))")
    }

    // MARK: Speed

    private func repairs(_ simulation: ClusterSimulation) -> [OperationRecord] {
        simulation.store.durable.operations.filter(\.isRepair)
    }

    @Test func allDisksRepairADeadNodeAndTheSpareIsFilledAfterwards() throws {
        let simulation = cluster(seed: 21, nodes: 8, spares: 2) {
            ($0.settings.groupsInitial, $0.disks) = (16, ["/a"])
        }
        simulation.fillGroups()
        let lost = placed(simulation, on: 0).count
        simulation.crash(node: 0)
        simulation.run(for: .seconds(15)) { !repairs(simulation).isEmpty }
        simulation.run(for: .milliseconds(50))
        #expect(Set(repairs(simulation).map(\.new.node)).count == lost, "\(why(simulation))")
        simulation.run(for: .seconds(300))
        let counts = [0, 8, 9].map { placed(simulation, on: $0).count }
        #expect(counts.sorted() == [0, 0, lost], "\(operations(simulation))")
    }

    @Test(arguments: [false, true])
    func aFailedDiskIsRepairedByAsManyDisksAsADeadNode(isNodeDead: Bool) {
        let simulation = cluster(seed: 29, nodes: 16, spares: 0) {
            ($0.settings.groupsInitial, $0.disks) = (64, ["/a"])
        }
        simulation.fillGroups()
        if isNodeDead { simulation.crash(node: 0) } else { simulation.failDisk(node: 0) }
        simulation.run(for: .seconds(15)) { repairs(simulation).contains(where: \.isFinished) }
        #expect(repairs(simulation).count == 64 * 3 / 16, "\(why(simulation))")
    }

    @Test func theLargestGroupIsRepairedFirstAndThenTheSmallest() {
        let simulation = cluster(seed: 27, nodes: 3, spares: 1) {
            ($0.settings.groupsInitial, $0.disks) = (4, ["/a"])
        }
        simulation.fillGroups(bytes: [30 << 20, 20 << 20, 40 << 20, 10 << 20])
        simulation.crash(node: 0)
        simulation.run(for: .seconds(15)) { !repairs(simulation).isEmpty }
        #expect(repairs(simulation).map(\.group) == [GroupID(3)])
        let damages = (1...4).map {
            Repair.Damage(need: .lost, group: GroupID($0), old: .nowhere, reason: "")
        }
        let order = Repair.History().byUrgency(damages) { [30, 20, 40, 10][Int($0.rawValue) - 1] }
        #expect(order.map(\.group.rawValue) == [3, 4, 2, 1])
    }

    @Test(arguments: [(2, 1), (4, 2)])
    func aSecondSpareShortensOnlyALongQueue(groups: Int, targets: Int) {
        let simulation = cluster(seed: 28, nodes: 3, spares: 2) {
            ($0.settings.groupsInitial, $0.disks) = (groups, ["/a"])
        }
        simulation.fillGroups()
        simulation.crash(node: 0)
        simulation.run(for: .seconds(20))
        #expect(placed(simulation, on: 0) == [])
        #expect(Set(repairs(simulation).map(\.new.node)).count == targets, "\(why(simulation))")
    }

    @Test func aBusyDiskIsNoReasonToLeaveTheZone() {
        let simulation = cluster(seed: 22, nodes: 6, zones: ["a", "b", "c", "a", "b", "c"]) {
            ($0.settings.groupsInitial, $0.disks) = (8, ["/a"])
        }
        simulation.fillGroups()
        simulation.crash(node: 0)
        simulation.run(for: .seconds(30))
        #expect(placed(simulation, on: 0) == [])
        #expect(Set(repairs(simulation).map(\.new.node)) == [simulation.nodes[3].id])
    }

    @Test func smallGroupsAreRepairedTogetherAndWithoutPauses() throws {
        let simulation = cluster(seed: 23, nodes: 3, spares: 1) {
            ($0.settings.groupsInitial, $0.disks) = (60, ["/a"])
        }
        simulation.crash(node: 0)
        simulation.run(for: .seconds(15)) { !repairs(simulation).isEmpty }
        let progress = try #require(
            simulation.controller?.records.repairProgress(of: simulation.nodes[0].id))
        #expect(progress.copying == 16 && progress.queued == 44)
        let began = simulation.now
        simulation.run(for: .seconds(90)) { placed(simulation, on: 0).isEmpty }
        // The rule's interval is a second.
        #expect(simulation.now - began < .milliseconds(500))
    }

    @Test func aTargetThatFailedOneCopyIsAvoidedForAllGroups() {
        let simulation = cluster(seed: 24, nodes: 4, spares: 1) {
            ($0.settings.groupsInitial, $0.settings.replacementsMax) = (8, 1)
        }
        simulation.faults[4].isStuck = true
        simulation.crash(node: 0)
        simulation.run(for: .seconds(60))
        #expect(placed(simulation, on: 0) == [], "\(why(simulation))")
        #expect(repairs(simulation).count { !$0.avoided.isEmpty } == 1)
    }

    @Test func aTargetThatTheGroupsCannotReachIsNotTried() throws {
        let simulation = cluster(seed: 25, nodes: 4, spares: 1) { $0.settings.groupsInitial = 4 }
        simulation.crash(node: 0)
        let spare = simulation.nodes[4].id
        for _ in 0..<15 {
            for index in 1...3 {
                let reporter = try #require(simulation.shells[index].connection)
                NodeAddresses.recordUnreached(spare, by: reporter, &simulation.controller!.records)
            }
            simulation.run(for: .seconds(1))
        }
        #expect(placed(simulation, on: 0) == [], "\(why(simulation))")
        #expect(!repairs(simulation).contains { $0.new.node == spare })
    }

    @Test(arguments: [1, 3]) func aZoneWithoutASpareIsKnownInAdvance(spares: Int) {
        let simulation = cluster(
            seed: 26, nodes: 3, spares: spares, zones: ["a", "b", "c", "a", "b", "c"])
        let found = simulation.controller?.records.replicaPlanner.firstReplicaThatWouldWait(
            count: .max, now: simulation.now)
        #expect(found?.node == (spares == 1 ? simulation.nodes[1].id : nil))
    }

    // MARK: Zones

    @Test func zonesStayApartWhenANodeIsReplaced() {
        let simulation = cluster(seed: 1, nodes: 4, spares: 1, zones: ["a", "b", "c", "a", "b"])
        let group = simulation.store.durable.groups[0].group
        let dead = simulation.nodes.firstIndex { node in
            node.zone == "a" && group.placements.contains { $0.node == node.id }
        }
        simulation.crash(node: dead ?? 0)
        simulation.run(for: .seconds(60))
        #expect(placed(simulation, on: dead ?? 0) == [])
        #expect(zones(simulation) == [["a", "b", "c"], ["a", "b", "c"]])
    }

    @Test func zonesAreApartAgainOnceThatIsPossible() {
        let simulation = cluster(seed: 2, nodes: 3, spares: 1, zones: ["a", "b", "c", "a"]) {
            $0.settings.repairGrace = .seconds(20)
        }
        simulation.crash(node: 1)
        simulation.run(for: .seconds(40))
        // Better two replicas in one zone than two replicas.
        #expect(zones(simulation) == [["a", "a", "c"], ["a", "a", "c"]])
        simulation.start(node: 1)
        simulation.run(for: .seconds(180))
        #expect(
            zones(simulation) == [["a", "b", "c"], ["a", "b", "c"]], "\(operations(simulation))")
        let count = simulation.store.durable.operations.count
        simulation.run(for: .seconds(120))
        #expect(simulation.store.durable.operations.count == count, "it comes to rest")
        ControllerSimulationTests.expectConverged(simulation, "apart")
    }

    @Test func noSpareIsSpentOnZones() {
        let simulation = cluster(seed: 13, nodes: 3, spares: 1, zones: ["a", "a", "b", "c"])
        simulation.run(for: .seconds(30))
        #expect(zones(simulation) == [["a", "a", "b"], ["a", "a", "b"]])
        #expect(operations(simulation) == [])
    }

    @Test func aReplicaStaysWhereAnOperatorHasPutIt() throws {
        let simulation = cluster(seed: 14, nodes: 4, zones: ["a", "b", "c", "a"])
        let group = simulation.store.durable.groups[0].group
        let other = try #require(
            simulation.nodes.first { node in !group.placements.contains { $0.node == node.id } })
        simulation.operate(1, .replace(node: "node-3", group: group.id, with: other.name))
        simulation.run(for: .seconds(30))
        #expect(zones(simulation)[0] == ["a", "a", "b"], "\(operations(simulation))")
    }

    @Test func groupsThatCannotMoveKeepNoneWaiting() {
        var options = ClusterSimulation.Options()
        options.nodes = 4
        options.zones = ["a", "b", "a", "c"]
        options.settings.groupsInitial = 10
        let simulation = ClusterSimulation(seed: 15, options)
        simulation.crash(node: 3)
        simulation.run(for: .seconds(5))
        // One shard for each group; the node in the third zone has room for that of the last one only.
        simulation.operate(1, .configure(name: "split.large", value: "off"))
        simulation.request(
            2, ControllerSimulationTests.create("t", splits: (1...9).map { "\($0)" }))
        simulation.run(for: .seconds(1))
        #expect(simulation.store.durable.shards.map(\.group.rawValue) == Array(1...10))
        for id: UInt32 in 1...9 {
            simulation.sizes[ShardID(id)] = ShardReport(
                shard: ShardID(id), epoch: Epoch(1), bytes: 100 << 30, records: 1)
        }
        simulation.run(for: .seconds(1))
        simulation.faults[3].freeBytes = 60 << 30
        simulation.start(node: 3)
        simulation.run(for: .seconds(30))
        #expect(placed(simulation, on: 3) == [GroupID(10)], "\(operations(simulation))")
    }

    // MARK: Work that cannot go on

    @Test func aPausedDrainKeepsNothingBack() throws {
        let simulation = cluster(seed: 2, nodes: 5, spares: 1)
        let index = index(
            simulation, of: simulation.store.durable.groups[0].group.placements[0].node)
        simulation.operate(1, .drain(node: simulation.nodes[index].name))
        simulation.run(for: .milliseconds(21))
        let id = try #require(simulation.operationResponses[RequestID(1)]).get()
        simulation.operate(2, .pause(id))
        simulation.run(for: .milliseconds(50))
        simulation.crash(node: index)
        simulation.run(for: .seconds(60))
        #expect(placed(simulation, on: index) == [], "\(operations(simulation))")
        #expect(
            why(simulation).contains { $0.contains("operation \(id)") && $0.contains("paused") })
    }

    @Test func aTargetThatDiedKeepsNothingBack() throws {
        let simulation = cluster(seed: 3, nodes: 5, spares: 2)
        let index = index(
            simulation, of: simulation.store.durable.groups[0].group.placements[0].node)
        simulation.operate(
            1, .replace(node: simulation.nodes[index].name, group: nil, with: "node-6"))
        simulation.run(for: .milliseconds(10))
        simulation.crash(node: 5)
        simulation.crash(node: index)
        simulation.run(for: .seconds(90))
        #expect(placed(simulation, on: index) == [], "\(operations(simulation))")
        #expect(placed(simulation, on: 5) == [])
    }

    @Test func pausedReplacementsKeepNothingBack() throws {
        let simulation = cluster(seed: 4, nodes: 5, spares: 3) {
            $0.settings.replacementsMax = 1
        }
        let groups = simulation.store.durable.groups.map(\.group)
        let one = index(simulation, of: groups[0].placements[0].node)
        simulation.operate(
            1,
            .replace(node: simulation.nodes[one].name, group: groups[0].id, with: "node-6"))
        simulation.run(for: .milliseconds(20))
        let id = try #require(simulation.operationResponses[RequestID(1)]).get()
        simulation.operate(2, .pause(id))
        simulation.run(for: .milliseconds(100))
        let victim =
            simulation.nodes.indices.first { index in
                index != one
                    && groups[1].placements.contains { $0.node == simulation.nodes[index].id }
            } ?? 0
        simulation.crash(node: victim)
        simulation.run(for: .seconds(60))
        #expect(placed(simulation, on: victim) == [], "\(operations(simulation))")
    }

    /// The leader dies before it has logged the swap.
    @Test func aReplacementThatIsPausedWhileItSwapsKeepsNothingBack() throws {
        let simulation = cluster(seed: 4, nodes: 5, spares: 3)
        let group = try #require(simulation.controller?.groups.elements.first)
        let leader = index(simulation, of: group.leader.node)
        let old = try #require(group.record.placements.first { $0.node != group.leader.node })
        let name = simulation.nodes[index(simulation, of: old.node)].name
        simulation.operate(1, .replace(node: name, group: group.record.id, with: "node-6"))
        var record: OperationRecord? { simulation.controller?.storedOperations.first?.record }
        for _ in 0..<50_000 where record?.step != .swapping {
            simulation.run(for: .microseconds(100))
        }
        simulation.crash(node: leader)
        simulation.operate(2, .pause(try #require(record?.id)))
        simulation.run(for: .milliseconds(100))
        try #require(record?.step == .swapping && record?.isPaused == true)
        simulation.run(for: .seconds(60))
        #expect(placed(simulation, on: leader) == [], "\(operations(simulation))")
    }

    /// A node of weight 0 keeps its replicas, until it is drained too.
    @Test func twoDrainsDoNotCountOnOneFreeNode() throws {
        let simulation = cluster(seed: 5, nodes: 4)
        let group = try #require(simulation.controller?.groups.elements.first?.record)
        let names = group.placements.map { simulation.nodes[index(simulation, of: $0.node)].name }
        simulation.operate(1, .setWeight(node: names[1], weight: 0))
        simulation.run(for: .milliseconds(100))
        simulation.operate(2, .drain(node: names[0]))
        simulation.operate(3, .drain(node: names[1]))
        simulation.run(for: .seconds(120))
        let open = simulation.controller?.storedOperations.filter { !$0.record.isFinished }
        #expect(open?.isEmpty == true, "\(operations(simulation))")
        let response = try #require(simulation.operationResponses[RequestID(3)])
        #expect(throws: DatabaseError.self) { try response.get() }
    }

    /// Repair waits for its turn; who replaces the node meanwhile says where its replicas go.
    @Test func anOperatorReplacesWhatRepairHasYetToBegin() throws {
        let simulation = cluster(seed: 17, nodes: 6, spares: 4) {
            $0.settings.replacementsMax = 1
        }
        let groups = simulation.store.durable.groups.map(\.group)
        let members = groups.map { Set($0.placements.map(\.node)) }
        let busy = try #require(members[0].min())
        let dead = try #require(members[1].subtracting(members[0]).min())
        // It takes nothing in, and nobody else's turn comes for half a minute.
        simulation.nodes[6].isDeaf = true
        simulation.crash(node: index(simulation, of: dead))
        simulation.run(for: .seconds(9))
        let name = simulation.nodes[index(simulation, of: busy)].name
        simulation.operate(1, .replace(node: name, group: groups[0].id, with: "node-7"))
        simulation.run(for: .seconds(6))
        #expect(simulation.controller?.rules.repair.claims.map(\.group) == [groups[1].id])
        simulation.operate(
            2,
            .replace(
                node: simulation.nodes[index(simulation, of: dead)].name, group: nil,
                with: "node-10"))
        simulation.run(for: .seconds(60))
        #expect(simulation.refusal(2) == "no error")
        #expect(placed(simulation, on: 9) == [groups[1].id], "\(operations(simulation))")
    }

    @Test func whatIsLostGoesBeforeTheBalance() throws {
        let simulation = cluster(seed: 5, nodes: 4, spares: 1) {
            $0.settings.groupsInitial = 4
        }
        simulation.operate(1, .replace(node: "node-4", group: nil, with: nil))
        simulation.run(for: .seconds(20))
        simulation.operate(2, .endDrain(node: "node-4"))
        simulation.operate(3, .configure(name: "rebalance.quiet", value: "0s"))
        simulation.nodes[3].isDeaf = true
        func balancing() -> OperationRecord? {
            simulation.controller?.operations.open.map(\.record).first {
                $0.origin == "rebalance" && $0.step == .catchingUp
            }
        }
        simulation.run(for: .seconds(60)) { balancing() != nil }
        let record = try #require(balancing())
        let group = try #require(
            simulation.store.durable.groups.first { $0.group.id == record.group }?.group)
        let dead = try #require(group.placements.first { $0 != record.old }?.node)
        simulation.crash(node: index(simulation, of: dead))
        simulation.run(for: .seconds(14))
        #expect(
            simulation.store.durable.operations.contains {
                $0.origin == "repair" && $0.group == record.group
            }, "\(operations(simulation))")
        simulation.nodes[3].isDeaf = false
        simulation.run(for: .seconds(60))
        #expect(placed(simulation, on: index(simulation, of: dead)) == [])
    }

    /// Six groups need the two disks of one node, which still has the cancelled copy of the first group.
    @Test(arguments: [false, true])
    func aGroupKeepsItsTurnWhenRepairCancelsItsCopy(isDeletionLate: Bool) throws {
        let simulation = cluster(seed: 6, nodes: 4) { $0.settings.groupsInitial = 24 }
        simulation.fillGroups()
        let group = try #require(simulation.store.durable.groups.first?.group)
        let hosts = group.placements.map { index(simulation, of: $0.node) }
        let target = try #require(simulation.nodes.indices.first { !hosts.contains($0) })
        simulation.nodes[target].isDeaf = true
        simulation.operate(1, .drain(node: simulation.nodes[hosts[0]].name))
        simulation.run(for: .seconds(1))
        let copy = try #require(simulation.controller?.operations.working(on: group.id)).record.id
        simulation.crash(node: hosts[1])
        var isCancelled: Bool { simulation.controller?.operations[copy]?.record.step == .cancelled }
        func postponeDeletions() {
            guard isDeletionLate, let now = simulation.controller?.now else { return }
            simulation.controller?.records.pendingDeletions.retiredSweepAt =
                now + .milliseconds(200)
        }
        simulation.run(for: .seconds(15)) {
            postponeDeletions()
            return isCancelled
        }
        try #require(isCancelled, "\(operations(simulation))")
        simulation.nodes[target].isDeaf = false
        // Past the next two passes of repair, which each give the disks to two other groups.
        simulation.run(for: .milliseconds(1_200)) {
            postponeDeletions()
            return false
        }
        simulation.run(for: .seconds(20))
        let repaired = simulation.store.durable.operations.filter {
            $0.origin == "repair" && $0.new.node == simulation.nodes[target].id
        }.map(\.group)
        try #require(repaired.count >= 6, "\(why(simulation))")
        #expect(repaired.firstIndex(of: group.id) == (isDeletionLate ? 4 : 0), "\(repaired)")
    }

    /// Both need the empty node, and the drain could start its next part before the next pass of repair.
    @Test func aDrainLeavesItsTargetToWaitingRepairs() throws {
        var options = ClusterSimulation.Options()
        options.nodes = 5
        options.settings.groupsInitial = 24
        let simulation = ClusterSimulation(seed: 16, options)
        simulation.crash(node: 4)
        simulation.run(for: .seconds(5))
        simulation.fillGroups()
        simulation.start(node: 4)
        simulation.nodes[4].isDeaf = true
        simulation.run(for: .seconds(2))
        simulation.operate(2, .drain(node: simulation.nodes[0].name))
        simulation.run(for: .seconds(1))
        simulation.crash(node: 1)
        var isRepairDue: Bool { simulation.controller?.rules.repair.claims.isEmpty == false }
        simulation.run(for: .seconds(20)) { isRepairDue }
        try #require(isRepairDue, "\(why(simulation))")
        let known = simulation.store.durable.operations.count
        simulation.nodes[4].isDeaf = false
        simulation.run(for: .seconds(60))
        let areRepairs = simulation.store.durable.operations.dropFirst(known).map {
            $0.origin == "repair"
        }
        try #require(areRepairs.count { $0 } >= 6 && areRepairs.contains(false), "\(areRepairs)")
        // The drain had both disks when the repairs became due.
        #expect(areRepairs.prefix(2) == [true, true], "\(areRepairs)")
    }

    /// The only free node has room for one copy, and the paused one has reserved it.
    @Test func aPausedCopyLeavesItsSpaceToRepair() throws {
        var options = ClusterSimulation.Options()
        options.nodes = 4
        options.settings.groupsInitial = 1
        let simulation = ClusterSimulation(seed: 15, options)
        simulation.crash(node: 3)
        simulation.run(for: .seconds(5))
        simulation.operate(1, .configure(name: "split.large", value: "off"))
        simulation.request(2, ControllerSimulationTests.create("t"))
        simulation.run(for: .seconds(1))
        let shard = try #require(simulation.store.durable.shards.first)
        simulation.sizes[shard.id] = ShardReport(
            shard: shard.id, epoch: Epoch(1), bytes: 10 << 30, records: 1)
        simulation.faults[3].capacity = 20 << 30
        simulation.faults[3].freeBytes = 20 << 30
        simulation.start(node: 3)
        simulation.nodes[3].isDeaf = true
        simulation.run(for: .seconds(3))
        simulation.operate(3, .replace(node: "node-1", group: shard.group, with: nil))
        simulation.run(for: .milliseconds(500))
        simulation.operate(
            4, .pause(try #require(simulation.operationResponses[RequestID(3)]).get()))
        simulation.run(for: .milliseconds(100))
        simulation.nodes[3].isDeaf = false
        simulation.crash(node: 1)
        simulation.run(for: .seconds(30))
        #expect(placed(simulation, on: 1) == [], "\(why(simulation))")
    }

    // MARK: Brakes

    /// The controller loses a zone that leads nothing; its peers do not.
    private func cutOffFollowers(tellsSilence: Bool) -> ClusterSimulation {
        let simulation = cluster(seed: 5, nodes: 6, spares: 2, zones: ["a", "b", "c"]) {
            $0.tellsSilence = tellsSilence
            // Otherwise the loss of a zone would wait in any case.
            $0.settings.repairGrace = .zero
        }
        let leading = Set(simulation.nodes.filter { !$0.leads.isEmpty }.map(\.zone))
        let quiet = ["a", "b", "c"].first { !leading.contains($0) }
        simulation.cutOff(true) { $0.zone == quiet }
        simulation.run(for: .seconds(60))
        return simulation
    }

    @Test func aZoneThatOnlyTheControllerDoesNotHearIsLeftAlone() {
        let simulation = cutOffFollowers(tellsSilence: true)
        #expect(operations(simulation) == [])
        #expect(why(simulation).count { $0.hasPrefix("repair waits: ") } == 1)
        #expect(
            Golden.mismatch(simulation.controller?.repairWait?.reason, "waiting for leaders") == nil
        )
        simulation.cutOff(false) { _ in true }
        simulation.run(for: .seconds(30))
        #expect(operations(simulation) == [])
        #expect(simulation.controller?.repairWait == nil)
        ControllerSimulationTests.expectConverged(simulation, "cut")
        // Without the word of the leaders it counts as lost.
        #expect(!operations(cutOffFollowers(tellsSilence: false)).isEmpty)
    }

    @Test func whenMuchIsLostAtOnceRepairWaits() {
        let simulation = cluster(seed: 12, nodes: 5)
        for index in 0..<2 { simulation.crash(node: index) }
        simulation.run(for: .seconds(60))
        #expect(operations(simulation) == [])
        #expect(Golden.mismatch(simulation.store.notices(), "too many nodes lost") == nil)
        // One of them is back: the other one alone is replaced.
        simulation.start(node: 0)
        simulation.run(for: .seconds(30))
        #expect(placed(simulation, on: 1) == [], "\(operations(simulation))")
        #expect(simulation.controller?.repairWait == nil)
    }

    /// What lacks comes back with none of the nodes that are waited for.
    @Test func revivedGroupsGetTheirReplicasWhileRepairWaits() throws {
        let simulation = cluster(seed: 12, nodes: 5) { $0.settings.groupsInitial = 5 }
        func groups(on index: Int) -> Set<GroupID> { Set(placed(simulation, on: index)) }
        // Some groups lose two replicas, and either node has one of another group.
        let pairs = (0..<5).flatMap { first in (0..<first).map { (first, $0) } }
        let (first, second) = try #require(
            pairs.first { first, second in
                let (one, other) = (groups(on: first), groups(on: second))
                return !one.isDisjoint(with: other) && !one.isSubset(of: other)
                    && !other.isSubset(of: one)
            })
        let lost = groups(on: first).intersection(groups(on: second)).sorted()
        for index in [first, second] { simulation.crash(node: index) }
        simulation.run(for: .seconds(6))
        for (number, group) in lost.enumerated() {
            simulation.operate(UInt64(number + 1), .revive(group, from: nil))
        }
        simulation.run(for: .seconds(60))
        #expect(simulation.controller?.repairWait?.reason.hasPrefix("40 %") == true)
        #expect(groups(on: first).isDisjoint(with: lost), "\(operations(simulation))")
        #expect(groups(on: first) != [], "\(operations(simulation))")
        for record in simulation.store.durable.groups {
            #expect(record.group.placements.count == 3, "\(operations(simulation))")
        }
    }

    /// The way out while repair waits.
    @Test func aNodeIsReplacedThoughOneOfItsGroupsLostTheMajority() throws {
        let simulation = cluster(seed: 16, nodes: 4, spares: 1)
        let groups = simulation.store.durable.groups.map(\.group)
        let members = groups.map { Set($0.placements.map(\.node)) }
        let dead = try #require(members[0].intersection(members[1]).min())
        let other = try #require(members[0].subtracting(members[1]).min())
        for node in [dead, other] { simulation.crash(node: index(simulation, of: node)) }
        simulation.run(for: .seconds(6))
        let victim = index(simulation, of: dead)
        simulation.operate(
            1, .replace(node: simulation.nodes[victim].name, group: nil, with: nil))
        simulation.run(for: .seconds(10))
        #expect(simulation.refusal(1) == "no error")
        #expect(placed(simulation, on: victim) == [groups[0].id])
    }

    @Test func disksThatAreSlowTogetherAreNotEmptied() {
        let simulation = cluster(seed: 7, nodes: 6, spares: 2)
        for index in 0..<3 { simulation.faults[index].loopDelay = .seconds(2) }
        simulation.run(for: .seconds(90))
        #expect(operations(simulation) == [])
        for index in 0..<3 { simulation.faults[index].loopDelay = .zero }
        simulation.run(for: .seconds(30))
        #expect(operations(simulation) == [])
        ControllerSimulationTests.expectConverged(simulation, "slow")
    }

    @Test func aNodeThatIsSlowNowAndThenIsNotEmptied() {
        let simulation = cluster(seed: 8, nodes: 3, spares: 1)
        for _ in 0..<15 {
            simulation.faults[0].loopDelay = .seconds(2)
            simulation.run(for: .seconds(1))
            simulation.faults[0].loopDelay = .zero
            simulation.run(for: .seconds(7))
        }
        #expect(operations(simulation) == [])
    }

    @Test func aGroupWithoutAMajorityKeepsNothingElseWaiting() {
        let simulation = cluster(seed: 11, nodes: 6)
        let lost = simulation.store.durable.groups[0].group.placements.prefix(2)
        for placement in lost { simulation.crash(node: index(simulation, of: placement.node)) }
        simulation.run(for: .seconds(60))
        #expect(simulation.controller?.records.obstacleToRebalance() != nil)
        simulation.run(for: .seconds(600))
        #expect(simulation.controller?.records.obstacleToRebalance() == nil)
    }

    /// Nothing brings it back, and nothing can be saved from its nodes.
    @Test func aGroupThatLostItsMajorityForGoodDoesNotBrakeForEver() throws {
        let simulation = cluster(seed: 11, nodes: 5, spares: 1)
        let members = simulation.store.durable.groups.map { Set($0.group.placements.map(\.node)) }
        let lost = members[0].subtracting(members[1])
        #expect(lost.count == 2)
        for node in lost { simulation.crash(node: index(simulation, of: node)) }
        // Who led without a majority steps down.
        simulation.part { _ in 0 }
        simulation.run(for: .seconds(620))
        #expect(simulation.controller?.repairWait == nil)
        let next = index(simulation, of: try #require(members[1].subtracting(members[0]).min()))
        simulation.crash(node: next)
        simulation.run(for: .seconds(30))
        #expect(placed(simulation, on: next) == [], "\(simulation.log.suffix(10))")
    }

    // MARK: Refusals

    @Test func aRefusalIsSaidOnceAndAgainWhenSomethingChanged() {
        let simulation = cluster(seed: 9, nodes: 3)
        simulation.crash(node: 1)
        func refusals() -> [String] {
            why(simulation).filter { $0.hasPrefix("repair of group 1: ") }
        }
        #expect(simulation.controller?.records.canReplace(in: GroupID(1)) == true)
        simulation.run(for: .seconds(600))
        #expect(refusals().count == 1, "\(refusals())")
        #expect(simulation.controller?.records.canReplace(in: GroupID(1)) == false)
    }

    @Test func onlyWhatBringsTheLostReplicaBackRepairs() throws {
        let simulation = cluster(seed: 21, nodes: 4)
        let group = try #require(simulation.store.durable.groups.first?.group)
        let (moved, lost) = (group.placements[0], group.placements[1])
        let other = try #require(
            simulation.nodes.firstIndex { node in
                !group.placements.contains { $0.node == node.id }
            })
        // The new replica receives nothing, so the operation stays open.
        simulation.nodes[other].isDeaf = true
        simulation.operate(
            1,
            .replace(
                node: simulation.nodes[index(simulation, of: moved.node)].name, group: group.id,
                with: nil))
        simulation.run(for: .milliseconds(500))
        let id = try #require(simulation.operationResponses[RequestID(1)]).get()
        let controller = { simulation.controller }
        #expect(controller()?.records.operation(replacing: [moved.replica], of: group.id)?.id == id)
        #expect(
            controller()?.records.operation(replacing: [lost.replica, .none], of: group.id) == nil)
        simulation.operate(2, .pause(id))
        simulation.run(for: .milliseconds(100))
        #expect(controller()?.records.operation(replacing: [moved.replica], of: group.id) == nil)
    }

    @Test func aRefusalIsSaidAgainOnceItHasLeftTheLog() {
        var refusals = Refusals()
        func take(decision: UInt64, oldest: UInt64, after minutes: UInt64) -> Bool {
            refusals.record(
                .repair, .cluster, "no", decision: decision, oldest: oldest,
                now: Instant.origin + .seconds(minutes * 60))
        }
        #expect(take(decision: 5, oldest: 1, after: 0))
        #expect(!take(decision: 1_004, oldest: 5, after: 50))
        #expect(take(decision: 1_005, oldest: 6, after: 100))
        #expect(!take(decision: 1_006, oldest: 7, after: 101))
    }

    /// More than the log holds: each pushes another one out of it.
    @Test func manyRefusalsAtOnceAreSaidOnceEach() {
        var refusals = Refusals()
        var newest: UInt64 = 0
        for round: UInt64 in 0..<3 {
            for group: UInt32 in 1...1_100 {
                let isNews = refusals.record(
                    .repair, .group(GroupID(group)), "no", decision: newest + 1,
                    oldest: newest > 1_000 ? newest - 999 : 1,
                    now: Instant.origin + .seconds(round * 70))
                if isNews { newest += 1 }
            }
        }
        #expect(newest == 1_100)
    }

    // MARK: Cuts

    @Test func theFirstVirtualRangeIsNoCut() throws {
        let simulation = cluster(seed: 10, nodes: 3)
        simulation.request(1, ControllerSimulationTests.create("h", .hash(virtualRanges: 4)))
        simulation.run(for: .seconds(2))
        simulation.operate(
            1, .split(SplitRequest(table: "h", at: [0, 0], to: nil)))
        simulation.run(for: .seconds(1))
        #expect(Golden.mismatch(simulation.refusal(1), "existing boundary") == nil)
    }

    /// Three nodes have all replicas; a spare or a fourth node could take any of them over.
    @Test(arguments: [(3, 0, 6), (3, 1, 0), (4, 0, 0)])
    func replicasThatNobodyCouldTakeOver(nodes: Int, spares: Int, lacking: Int) throws {
        let simulation = HotShardTests.cluster(seed: 71, .even(1), nodes: nodes, spares: spares)
        let controller = try #require(simulation.controller)
        var (count, last) = (0, GroupID.none)
        repeat {
            let found = controller.records.replicaPlanner.unplaceableReplicas(
                after: last, count: 1, now: simulation.now)
            (count, last) = (count + found.replicas, found.last)
        } while last != .none
        #expect(count == lacking)
    }
}
