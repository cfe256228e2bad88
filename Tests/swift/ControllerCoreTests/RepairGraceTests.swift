// How long repair waits: for a node that is expected back, and after a mass failure.

import FleetCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct RepairGraceTests {
    /// One group, a grace period of a minute, and as long a pause.
    private func cluster(
        nodes: Int = 3, spares: Int = 1, zones: [String] = [],
        _ change: (inout ClusterSimulation.Options) -> Void = { _ in }
    ) throws -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        (options.nodes, options.spares, options.zones) = (nodes, spares, zones)
        options.tickInterval = .milliseconds(100)
        options.settings.groupsInitial = 1
        options.settings.repairGrace = .seconds(60)
        change(&options)
        let simulation = ClusterSimulation(seed: 1, options)
        simulation.run(for: .seconds(4))
        try #require(simulation.controller?.formatVersion == .highest)
        simulation.operate(100, .configure(name: "repair.pause.max", value: "1m"))
        simulation.run(for: .milliseconds(100))
        return simulation
    }

    /// The nodes whose replicas have been, or are being, replaced.
    private func replaced(_ simulation: ClusterSimulation) -> [Int] {
        simulation.store.durable.operations.compactMap { record in
            simulation.nodes.firstIndex { $0.id == record.old.node }
        }.sorted()
    }

    private func waits(_ simulation: ClusterSimulation) -> [Decision] {
        simulation.store.durable.decisions.filter { $0.text.hasPrefix("repair waits: ") }
    }

    /// No controller lasts as long as a wait.
    private func failOverEvery20Seconds(_ simulation: ClusterSimulation, times: Int) {
        for _ in 0..<times {
            simulation.crashController()
            simulation.run(for: .seconds(20))
        }
    }

    // MARK: Clean stops

    @Test func rebootsCopyNothingAndEachIsLogged() throws {
        let simulation = try cluster()
        for _ in 0..<2 {
            simulation.stop(node: 1)
            simulation.run(for: .seconds(50))
            #expect(simulation.controller?.repairDelays.map(\.node) == [simulation.nodes[1].id])
            simulation.start(node: 1)
            simulation.run(for: .seconds(5))
        }
        #expect(replaced(simulation) == [] && simulation.controller?.repairDelays == [])
        #expect(waits(simulation).map(\.groups) == [[GroupID(1)], [GroupID(1)]])
        #expect(waits(simulation).first?.text.contains("node-2 was stopped cleanly") == true)
        #expect(simulation.store.durable.stops.isEmpty)
        // The earlier stops do not excuse a crash.
        simulation.crash(node: 1)
        simulation.run(for: .seconds(13))
        #expect(replaced(simulation) == [1])
    }

    @Test(arguments: [false, true])
    func theGracePeriodEndsOnTime(hasFailover: Bool) throws {
        let simulation = try cluster()
        simulation.stop(node: 1)
        simulation.run(for: .seconds(30))
        if hasFailover { simulation.crashController() }
        simulation.run(for: .seconds(28))
        #expect(replaced(simulation) == [])
        simulation.run(for: .seconds(5))
        #expect(replaced(simulation) == [1])
    }

    @Test func aClockThatIsBehindCannotProlongItForEver() {
        let timer = StoredTimer([], storedAt: 9_000_000, now: .origin)
        let now = Instant.origin + .seconds(5)
        #expect(timer.age(at: .init(now: now, wallClock: 1_000)) == .seconds(5))
        #expect(timer.age(at: .init(now: now, wallClock: 9_060_000)) == .seconds(60))
    }

    enum Override: CaseIterable {
        case noGrace, replace, weightZero, wipe
    }

    @Test(arguments: Override.allCases)
    func operatorsAreNotKeptWaiting(by override: Override) throws {
        let simulation = try cluster()
        simulation.stop(node: 1)
        simulation.run(for: .seconds(11))
        switch override {
        case .noGrace: simulation.operate(1, .configure(name: "repair.grace", value: "0s"))
        case .replace: simulation.operate(1, .replace(node: "node-2", group: nil, with: nil))
        case .weightZero: simulation.operate(1, .setWeight(node: "node-2", weight: 0))
        case .wipe:
            simulation.wipe(node: 1)
            simulation.start(node: 1)
        }
        simulation.run(for: .seconds(8))
        let old = try #require(simulation.controller?.nodes.elements.first { !$0.isLive })
        #expect(old.groups == [])
        simulation.operate(2, .removeNode(old.record.name))
        simulation.run(for: .seconds(1))
        #expect(simulation.refusal(2) == "no error" && simulation.store.durable.stops.isEmpty)
    }

    @Test(arguments: [true, false])
    func repairAfterDoesNotShortenIt(isInFile: Bool) throws {
        let simulation = try cluster { if isInFile { $0.settings.repairAfter = .seconds(6) } }
        if !isInFile { simulation.operate(1, .configure(name: "repair.after", value: "6s")) }
        simulation.stop(node: 1)
        simulation.run(for: .seconds(58))
        #expect(replaced(simulation) == [])
        simulation.run(for: .seconds(5))
        #expect(replaced(simulation) == [1])
    }

    @Test func aGracePeriodThatIsSetAppliesBesideRepairAfter() throws {
        let simulation = try cluster()
        simulation.operate(1, .configure(name: "repair.after", value: "1s"))
        simulation.operate(2, .configure(name: "repair.grace", value: "30s"))
        simulation.stop(node: 1)
        simulation.run(for: .seconds(28))
        #expect(replaced(simulation) == [])
        simulation.run(for: .seconds(5))
        #expect(replaced(simulation) == [1])
    }

    enum Trouble: CaseIterable { case crash, stop, failedDisk, slowNode }

    @Test(arguments: Trouble.allCases)
    func aSecondLossInTheGroupEndsIt(trouble: Trouble) throws {
        let simulation = try cluster(nodes: 5, spares: 2) {
            ($0.settings.replicasDefault, $0.settings.degradedAfter) = (5, .seconds(5))
        }
        simulation.stop(node: 1)
        simulation.run(for: .seconds(15))
        #expect(replaced(simulation) == [])
        switch trouble {
        case .crash: simulation.crash(node: 2)
        case .stop: simulation.stop(node: 2)
        case .failedDisk: simulation.failDisk(node: 2)
        case .slowNode: simulation.faults[2].loopDelay = .seconds(2)
        }
        simulation.run(for: .seconds(20))
        #expect(replaced(simulation).contains(1), "\(simulation.log.suffix(20))")
    }

    @Test(arguments: [2, 3])
    func aQuorumTableThatNeedsEveryOwnerDoesNotWait(writes: Int) throws {
        let simulation = try cluster()
        simulation.request(
            1,
            .create(
                name: "q", partitioning: .hash(virtualRanges: 2), engine: .lsm, replicas: nil,
                splitPoints: [], ifMissing: false, quorum: QuorumTableOptions(writes: writes)))
        simulation.run(for: .seconds(3))
        simulation.stop(node: 1)
        simulation.run(for: .seconds(20))
        let isRaftGroup = simulation.store.durable.operations.map {
            simulation.controller?.groups[$0.group]?.record.isRaftGroup
        }
        #expect(Set(isRaftGroup) == (writes == 3 ? [false] : []))
    }

    @Test(arguments: [WriteAcks.majority, .all])
    func aTableThatNeedsEveryReplicaDoesNotWait(acks: WriteAcks) throws {
        let simulation = try cluster()
        simulation.request(
            1,
            .create(
                name: "t", partitioning: .range, engine: .lsm, replicas: nil, splitPoints: [],
                ifMissing: false, acks: acks))
        simulation.run(for: .seconds(3))
        simulation.stop(node: 1)
        simulation.run(for: .seconds(13))
        #expect(replaced(simulation) == (acks == .all ? [1] : []))
    }

    @Test(arguments: [false, true])
    func failingWritesEndTheWaitOfTheirGroupOnly(isForZone: Bool) throws {
        let simulation = try cluster(zones: isForZone ? ["a", "b", "c", "a"] : []) {
            $0.settings.groupsInitial = 2
        }
        if isForZone { simulation.crash(node: 1) } else { simulation.stop(node: 1) }
        simulation.run(for: .seconds(15))
        #expect(replaced(simulation) == [])
        let leader = try #require(simulation.nodes.firstIndex { $0.leads.contains(GroupID(2)) })
        simulation.faults[leader].blockedGroups = [GroupID(2)]
        simulation.run(for: .seconds(2))
        #expect(simulation.store.durable.operations.map(\.group) == [GroupID(2)])
        #expect(simulation.controller?.repairDelays.flatMap(\.groups) == [GroupID(1)])
    }

    // MARK: Zones

    @Test(arguments: ["a", "b", "d"])
    func aCrashedNodeIsAwaitedOnlyToAvoidAZoneMajority(zoneOfSpare: String) throws {
        let simulation = try cluster(zones: ["a", "b", "c", zoneOfSpare])
        simulation.crash(node: 1)
        simulation.run(for: .seconds(13))
        #expect(replaced(simulation) == (zoneOfSpare == "a" ? [] : [1]))
        guard zoneOfSpare == "a" else { return }
        simulation.run(for: .seconds(44))
        #expect(replaced(simulation) == [] && simulation.controller?.repairDelays.count == 1)
        #expect(waits(simulation).map { $0.text.contains("one zone a majority") } == [true])
        #expect(simulation.controller?.records.canReplace(in: GroupID(1)) == true)
        simulation.run(for: .seconds(6))
        #expect(replaced(simulation) == [1])
    }

    @Test func aNodeInTheRightZoneEndsTheWait() throws {
        let simulation = try cluster(spares: 2, zones: ["a", "b", "c", "a", "b"])
        for index in [1, 4] { simulation.crash(node: index) }
        simulation.run(for: .seconds(15))
        #expect(replaced(simulation) == [])
        simulation.start(node: 4)
        simulation.run(for: .seconds(12))
        #expect(simulation.store.durable.operations.map(\.new.node) == [simulation.nodes[4].id])
    }

    @Test func failoversDoNotRestartTheWaitForAZone() throws {
        let simulation = try cluster(zones: ["a", "b", "c", "a"])
        simulation.crash(node: 1)
        failOverEvery20Seconds(simulation, times: 3)
        #expect(replaced(simulation) == [])
        failOverEvery20Seconds(simulation, times: 1)
        #expect(replaced(simulation) == [1])
        simulation.start(node: 1)
        simulation.run(for: .seconds(3))
        #expect(simulation.store.durable.zoneWaits.isEmpty)
    }

    // MARK: Mass failures

    /// Four nodes and a spare, and two nodes that share none of the two groups.
    private func twoGroups() throws -> (simulation: ClusterSimulation, pair: [Int]) {
        let simulation = try cluster(nodes: 4) { $0.settings.groupsInitial = 2 }
        let pair = simulation.nodes.indices.filter { simulation.nodes[$0].replicas.count == 1 }
        try #require(pair.count == 2)
        return (simulation, pair)
    }

    @Test func afterThePauseRepairProceedsOneReplicaAtATime() throws {
        let (simulation, pair) = try twoGroups()
        for index in pair { simulation.crash(node: index) }
        simulation.run(for: .seconds(68))
        #expect(replaced(simulation) == [] && simulation.controller?.repairWait != nil)
        var mostAtOnce = 0
        simulation.run(for: .seconds(15)) {
            mostAtOnce = max(mostAtOnce, simulation.controller?.operations.open.count ?? 0)
            return false
        }
        #expect(replaced(simulation) == pair && mostAtOnce == 1)
        #expect(simulation.store.durable.operations.first?.wasSpare == true)
        #expect(simulation.controller?.repairWait == nil)
    }

    @Test func failoversDoNotRestartThePause() throws {
        let (simulation, pair) = try twoGroups()
        for index in pair { simulation.crash(node: index) }
        failOverEvery20Seconds(simulation, times: 3)
        #expect(replaced(simulation) == [])
        failOverEvery20Seconds(simulation, times: 2)
        #expect(replaced(simulation) == pair)
        simulation.run(for: .seconds(45))
        #expect(simulation.store.durable.repairPause == nil)
    }

    @Test(arguments: [nil, 1_000] as [UInt64?])
    func aNewControllerKeepsOnlyAnInheritedPause(storedAt: UInt64?) {
        var pause = RepairPause(storedAt: storedAt, now: .origin)
        let time = StoredTimer.Reading(now: .origin + .seconds(1), wallClock: 21_000)
        #expect(
            (pause.observe(isExceeded: true, isNew: true, at: time) != nil) == (storedAt == nil))
        _ = pause.observe(isExceeded: false, isNew: true, at: time)
        #expect(
            pause.timeLeft(of: .seconds(60), at: time) == (storedAt == nil ? nil : .seconds(40)))
    }

    @Test(arguments: [(90, nil), (36_000, 59)] as [(UInt64, UInt64?)])
    func aPauseFromBeforeALongShutdownBeginsAnew(inherited: UInt64, left: UInt64?) {
        func time(_ second: UInt64) -> StoredTimer.Reading {
            .init(now: .origin + .seconds(second), wallClock: (inherited + second) * 1_000)
        }
        var pause = RepairPause(storedAt: 0, now: .origin)
        _ = pause.endIfStale(limit: .seconds(60), at: time(100))
        _ = pause.observe(isExceeded: true, isNew: false, at: time(100))
        #expect(pause.timeLeft(of: .seconds(60), at: time(101)) == left.map { .seconds($0) })
    }

    @Test func anInheritedPauseEndsOnceAllNodesAreBack() throws {
        let (simulation, pair) = try twoGroups()
        for index in pair { simulation.crash(node: index) }
        simulation.run(for: .seconds(20))
        try #require(simulation.store.durable.repairPause != nil)
        simulation.crashController()
        for index in pair { simulation.start(node: index) }
        simulation.run(for: .seconds(25))
        #expect(simulation.store.durable.repairPause == nil)
    }

    @Test func thePauseRunsDuringTheGracePeriod() throws {
        let (simulation, pair) = try twoGroups()
        for index in pair { simulation.stop(node: index) }
        simulation.run(for: .seconds(55))
        #expect(replaced(simulation) == [])
        simulation.run(for: .seconds(30))
        #expect(replaced(simulation) == pair)
    }

    @Test func cleanStopsWithoutGraceCountTowardsThePause() throws {
        let simulation = try cluster(nodes: 5, spares: 2) { $0.settings.replicasDefault = 5 }
        simulation.operate(1, .configure(name: "repair.lost.max", value: "20"))
        for index in 1...2 { simulation.stop(node: index) }
        simulation.run(for: .seconds(30))
        #expect(replaced(simulation) == [] && simulation.controller?.repairWait != nil)
    }

    @Test func thePauseBeginsAnewWithEachOutage() throws {
        let (simulation, pair) = try twoGroups()
        for _ in 0..<2 {
            for index in pair { simulation.crash(node: index) }
            simulation.run(for: .seconds(50))
            for index in pair { simulation.start(node: index) }
            simulation.run(for: .seconds(5))
        }
        #expect(replaced(simulation) == [])
    }

    @Test func aRebootDoesNotPauseTheRepairOfACrash() throws {
        let (simulation, pair) = try twoGroups()
        simulation.stop(node: pair[0])
        simulation.crash(node: pair[1])
        simulation.run(for: .seconds(15))
        #expect(replaced(simulation) == [pair[1]])
    }

    @Test func optionalCopiesDoNotWaitForRepairsThatCannotHappen() throws {
        let simulation = try cluster(nodes: 5, spares: 0) { $0.settings.replicasDefault = 5 }
        for index in 3...4 { simulation.crash(node: index) }
        simulation.run(for: .seconds(20))
        #expect(simulation.controller?.rules.repair.pauseReason != nil)
        simulation.run(for: .seconds(55))
        #expect(simulation.controller?.rules.repair.pauseReason == nil)
    }

    @Test func leadersLeaveDegradedNodesAfterThePause() throws {
        let simulation = try cluster(nodes: 5, spares: 0) { $0.settings.replicasDefault = 5 }
        simulation.operate(1, .configure(name: "repair", value: "off"))
        let leader = try #require(simulation.nodes.firstIndex { !$0.leads.isEmpty })
        simulation.faults[(leader + 1) % 5].loopDelay = .seconds(2)
        simulation.run(for: .seconds(2))
        simulation.faults[leader].loopDelay = .seconds(2)
        simulation.run(for: .seconds(50))
        #expect(!simulation.nodes[leader].leads.isEmpty)
        simulation.run(for: .seconds(15))
        #expect(simulation.nodes[leader].leads.isEmpty)
    }
}
