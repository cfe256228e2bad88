// Outages of many nodes at once, each gone through twice from the same seed: with repair and without.
// Repair may leave things as they are, but at no moment may a group have fewer good copies because of it.

import FleetCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct OutageTests {
    enum Outage: CaseIterable {
        /// Whole zones lose their power.
        case zonesLost
        /// The controller does not hear some zones; their peers do.
        case controllerCutOff
        /// Some zones are cut off from the controller and from the other zones.
        case networkParted
        /// One node dies, and the others' disks go on filling.
        case disksFill
        /// A zone dies, and nodes of the others slow down while it is away.
        case disksSlow
    }

    private static let gigabyte: UInt64 = 1 << 30

    private static func cluster(
        seed: UInt64, _ outage: Outage, repairs: Bool
    ) -> ClusterSimulation {
        var draw = SeededRandom(seed: seed)
        let zones = 3 + Int(draw.below(3))
        var options = ClusterSimulation.Options()
        options.zones = (0..<zones).map { "zone-\($0)" }
        options.nodes = zones * (2 + Int(draw.below(2)))
        options.spares = Int(draw.below(3))
        options.tickInterval = .milliseconds(100)
        options.beatInterval = .milliseconds(500)
        options.settings.groupsInitial = 6
        options.settings.nodeSuspectAfter = .seconds(2)
        options.settings.leaderlessGrace = .seconds(2)
        options.settings.nominationTimeout = .seconds(2)
        options.settings.repairs = repairs
        // Otherwise most repairs would wait for longer than the outage lasts.
        options.settings.repairGrace = .zero
        let simulation = ClusterSimulation(seed: seed, options)
        // About 1 GiB in each group.
        simulation.traffic = .even(60, bytes: gigabyte / 10)
        simulation.run(for: .seconds(8))
        let splits = stride(from: 5, to: 60, by: 5).compactMap { index in
            simulation.traffic.map { String(decoding: $0.keys[index].key, as: UTF8.self) }
        }
        simulation.request(1, ControllerSimulationTests.create("t", splits: splits))
        simulation.operate(1, .configure(name: "rebalance", value: "off"))
        for index in simulation.nodes.indices where outage == .disksFill {
            // Room for what they hold, for its growth, and some for a replica or two more.
            let own = UInt64(simulation.nodes[index].replicas.count) << 10
            simulation.faults[index].capacity = (own + 1_760 + 100 * draw.below(20)) << 20
        }
        simulation.run(for: .seconds(5))
        return simulation
    }

    private static func begin(_ outage: Outage, seed: UInt64, in simulation: ClusterSimulation) {
        var draw = SeededRandom(seed: seed &+ 77)
        let zones = Set(simulation.nodes.map(\.zone)).sorted()
        let count = 1 + Int(draw.below(UInt64(zones.count - 1)))
        let first = Int(draw.below(UInt64(zones.count)))
        let hit = (0..<count).map { zones[(first + $0) % zones.count] }
        func strike(_ zones: [String]) {
            for index in simulation.nodes.indices where zones.contains(simulation.nodes[index].zone)
            {
                simulation.crash(node: index)
            }
        }
        switch outage {
        case .zonesLost: strike(hit)
        case .controllerCutOff: simulation.cutOff(true) { hit.contains($0.zone) }
        case .networkParted:
            simulation.part { hit.contains($0.zone) ? 1 : 0 }
            simulation.cutOff(true) { hit.contains($0.zone) }
        case .disksFill: simulation.crash(node: Int(draw.below(UInt64(simulation.options.nodes))))
        case .disksSlow:
            strike([hit[0]])
            for index in simulation.nodes.indices where draw.chance(1, in: 2) {
                simulation.faults[index].loopDelay = .seconds(2)
            }
        }
    }

    private static func heal(_ simulation: ClusterSimulation) {
        simulation.part { _ in 0 }
        simulation.cutOff(false) { _ in true }
        for index in simulation.nodes.indices {
            simulation.faults[index].loopDelay = .zero
            simulation.start(node: index)
        }
    }

    @Test(arguments: Outage.allCases, 1...3 as ClosedRange<UInt64>)
    func repairNeverCostsACopy(outage: Outage, seed: UInt64) {
        let repaired = Self.cluster(seed: seed, outage, repairs: true)
        let left = Self.cluster(seed: seed, outage, repairs: false)
        for simulation in [repaired, left] { Self.begin(outage, seed: seed, in: simulation) }
        func compare(_ moment: String) {
            for group in left.goodCopies.keys.sorted() {
                let (with, without) = (repaired.goodCopies[group], left.goodCopies[group])
                #expect(
                    with ?? 0 >= without ?? 0,
                    "group \(group) \(moment), seed \(seed): \(repaired.log.suffix(20))")
            }
        }
        for second in 0..<60 {
            for simulation in [repaired, left] {
                simulation.run(for: .seconds(3))
                guard outage == .disksFill else { continue }
                // A fifth more in the end.
                for index in simulation.traffic?.keys.indices ?? 0..<0 where second % 6 == 0 {
                    simulation.traffic?.keys[index].bytes += Self.gigabyte / 555
                }
            }
            compare("after \(second * 3 + 3) s")
        }
        if outage == .controllerCutOff {
            #expect(repaired.store.durable.operations.isEmpty, "seed \(seed)")
        }
        for simulation in [repaired, left] { Self.heal(simulation) }
        repaired.run(for: .seconds(240))
        let comment: Comment = "seed \(seed): \(repaired.log.suffix(30))"
        #expect(!repaired.faults.contains { $0.diskFailed }, comment)
        #expect(repaired.goodCopies.values.allSatisfy { $0 == 3 }, comment)
        ControllerSimulationTests.expectConverged(repaired, comment)
        for record in repaired.store.durable.groups where outage != .disksFill {
            let zones = record.group.placements.map { placement in
                repaired.nodes.first { $0.id == placement.node }?.zone ?? ""
            }
            #expect(Set(zones).count == 3, comment)
        }
    }
}
