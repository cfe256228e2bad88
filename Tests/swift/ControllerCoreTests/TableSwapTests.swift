// Table swaps under controller crashes, cancellations and lost groups.

import KVBase
import NodeCore
import QuorumCore
import ShardCore
import Testing
import ValueCore

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct TableSwapTests {
    private typealias Tests = ControllerSimulationTests

    private static let swap = OperationRequest.swapTables("live", "copy")
    private static let (live, copy) = (TableID(1), TableID(2))

    private static func create(_ name: String, isQuorum: Bool) -> TableRequest {
        guard isQuorum else { return Tests.create(name, splits: ["m"]) }
        return .create(
            name: name, partitioning: .hash(virtualRanges: 2), engine: .lsm, replicas: nil,
            splitPoints: [], ifMissing: false, quorum: QuorumTableOptions())
    }

    private static func cluster(isQuorum: Bool = false) -> ClusterSimulation {
        let simulation = ClusterSimulation(seed: 1)
        simulation.run(for: .seconds(8))
        let requests = ["live", "copy"].map { create($0, isQuorum: isQuorum) }
        for (number, request) in (requests + [Tests.create(Table.keyspace, ifMissing: true)])
            .enumerated()
        {
            simulation.request(UInt64(100 + number), request)
            simulation.run(for: .milliseconds(500))
        }
        return simulation
    }

    /// The table behind the name `live` in `map`, if any of its shards would serve a request routed by it.
    private static func served(by map: ClusterMap, _ simulation: ClusterSimulation) -> TableID? {
        guard let named = map.activeTables.first(where: { $0.table.name == "live" }) else {
            return nil
        }
        var isServed = false
        named.index.forEachLocation { location in
            if let placement = map.owners[location.shard] {
                let epochs = placement.owners.map {
                    simulation.range(location.shard, of: $0)?.state.epoch
                }
                if epochs.count(where: { $0 == placement.epoch }) >= 2 { isServed = true }
            } else if (try? simulation.states[location.group]?.state.owned(
                location.shard, location.epoch)) != nil
            {
                isServed = true
            }
        }
        return isServed ? named.table.id : nil
    }

    /// Runs the cluster. A router may be cut off with any map that it could fetch meanwhile: once one of them reaches the new
    /// table, none may reach the old one.
    private static func runChecked(_ simulation: ClusterSimulation) {
        var maps = [simulation.follower]
        var seen = (revision: Revision.none, map: Revision.none)
        simulation.run(for: .seconds(8)) {
            guard let controller = simulation.controller, controller.isActive,
                seen != (controller.revision, controller.mapRevision)
            else { return false }
            seen = (controller.revision, controller.mapRevision)
            var whole = ClusterMap()
            controller.wholeMap { _ = whole.apply($0) }
            maps += [whole, simulation.follower]
            #expect(Set(maps.compactMap { served(by: $0, simulation) }).count <= 1)
            return controller.operations.open.isEmpty
        }
        simulation.run(for: .seconds(1))
    }

    private static func steps(_ simulation: ClusterSimulation) -> [OperationRecord.Step] {
        simulation.store.durable.operations.filter { $0.kind == .swapTables }.map(\.step)
    }

    private static func code(_ number: UInt64, _ simulation: ClusterSimulation) -> ErrorCode? {
        if case .failure(let error) = simulation.operationResponses[RequestID(number)] {
            error.code
        } else {
            nil
        }
    }

    @Test(arguments: [false, true]) func aSecondSwapUndoesTheFirst(isQuorum: Bool) {
        let simulation = Self.cluster(isQuorum: isQuorum)
        for (number, expected) in [(1 as UInt64, Self.copy), (2, Self.live)] {
            simulation.operate(number, Self.swap)
            Self.runChecked(simulation)
            #expect(
                Self.served(by: simulation.follower, simulation) == expected,
                "\(simulation.refusal(number))")
            #expect(simulation.names["live"]?.content == ClusterSimulation.claim(expected))
            Tests.expectConverged(simulation, "swap \(number)")
        }
        #expect(simulation.store.durable.tables.count { $0.renamedAt != 0 } == 2)
    }

    @Test(arguments: [false, true]) func staysAtomicAcrossControllerCrashes(isQuorum: Bool) {
        EveryMoment.crashController(
            storesMin: 3, in: { Self.cluster(isQuorum: isQuorum) },
            { simulation in
                simulation.operate(1, Self.swap)
                Self.runChecked(simulation)
            },
            check: { simulation, comment in
                simulation.run(for: .seconds(3))
                let steps = Self.steps(simulation)
                #expect(steps.isEmpty || steps == [.done], comment)
                let expected = steps.isEmpty ? Self.live : Self.copy
                #expect(Self.served(by: simulation.follower, simulation) == expected, comment)
            })
    }

    @Test(arguments: [false, true]) func aCancelledSwapKeepsTheNames(isQuorum: Bool) {
        let seen = EveryMoment.cancel(at: [0, 4, 8, 16, 300], settling: .seconds(1)) { time in
            let simulation = Self.cluster(isQuorum: isQuorum)
            simulation.operate(1, Self.swap)
            simulation.run(for: .milliseconds(time))
            return simulation
        } check: { simulation, operation, comment in
            let expected = operation?.step == .done ? Self.copy : Self.live
            #expect(Self.served(by: simulation.follower, simulation) == expected, comment)
        }
        #expect(seen.ends == [.cancelled, .done])
    }

    @Test(arguments: [false, true]) func rollsBackWhenAGroupDoesNotConfirm(isQuorum: Bool) {
        let simulation = Self.cluster(isQuorum: isQuorum)
        let lost = simulation.nodes.indices.dropFirst()
        simulation.operate(1, Self.swap)
        for node in lost { simulation.crash(node: node) }
        simulation.run(for: TableSwap.timeout + .milliseconds(500))
        for node in lost { simulation.start(node: node) }
        simulation.run(for: .seconds(5))
        #expect(Self.steps(simulation) == [.failed])
        #expect(Self.served(by: simulation.follower, simulation) == Self.live)
        Tests.expectConverged(simulation, "rolled back")
    }

    @Test func excludesOtherChangesOfTheTables() {
        let simulation = Self.cluster()
        let split = OperationRequest.split(
            SplitRequest(table: "copy", at: Bytes("f".utf8), to: .group(GroupID(2))))
        simulation.operate(1, Self.swap)
        simulation.operate(2, split)
        simulation.operate(3, Self.swap)
        simulation.request(4, .drop(name: "copy"))
        simulation.run(for: .seconds(1))
        simulation.operate(5, split)
        simulation.operate(6, Self.swap)
        simulation.run(for: .seconds(5))
        #expect(
            [1, 2, 3, 5, 6].map { Self.code($0, simulation) } == [
                nil, .refused, .refused, nil, .refused,
            ])
        #expect(simulation.responses[RequestID(4)]?.first??.code == .refused)
        Tests.expectConverged(simulation, "split after the swap")
    }

    @Test func refusesTablesThatCannotBeSwapped() {
        let simulation = Self.cluster()
        simulation.request(9, Self.create("quorum", isQuorum: true))
        simulation.run(for: .seconds(1))
        let cases: [(String, ErrorCode)] = [
            ("live", .invalidRequest), ("missing", .tableNotFound), (Table.keyspace, .refused),
            ("quorum", .refused),
        ]
        for (other, code) in cases {
            simulation.operate(1, .swapTables("live", other))
            #expect(Self.code(1, simulation) == code, "\(other)")
        }
    }

    @Test func unconfirmedReplicasMustNotFormAQuorum() {
        let placement = QuorumPlacement(
            epoch: Epoch(2), owners: (1...3).map { ReplicaID($0) }, hintReplicas: [ReplicaID(4)])
        let two = [ReplicaID(1), ReplicaID(2)]
        #expect(placement.fencesEarlierEpochs(stored: two, QuorumPolicy()))
        #expect(
            !placement.fencesEarlierEpochs(stored: [ReplicaID(1), ReplicaID(4)], QuorumPolicy()))
        #expect(!placement.fencesEarlierEpochs(stored: two, QuorumPolicy(isSloppy: true)))
        #expect(!placement.fencesEarlierEpochs(stored: two, QuorumPolicy(writes: 1, reads: 3)))
    }
}
