// Nobody hears that a table is gone while a group may serve it to a router with an older map.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct DropTests {
    private let bench: ControllerBench
    private var requests: UInt64 = 0

    init() throws {
        bench = try ControllerBench.threeNodes()
        for name in ["t", "u"] { bench.obey(ask(ControllerSimulationTests.create(name))) }
    }

    private mutating func ask(_ request: TableRequest) -> [ControllerEffect] {
        requests += 1
        return bench.step(.tableRequest(RequestID(requests), request))
    }

    /// Nodes stay up meanwhile, and carry out nothing.
    private func pass(_ duration: Nanoseconds) -> [ControllerEffect] {
        let end = bench.now + duration
        var effects: [ControllerEffect] = []
        while bench.now < end {
            for node: UInt32 in 1...3 {
                let report = ControllerBench.report(
                    replica: node, leads: node == 1, term: 1, last: (1, 10))
                effects += bench.beat(UInt64(node), node: node, [report])
            }
            effects += bench.pass(.milliseconds(100))
        }
        return effects
    }

    @Test mutating func allWhoAskWaitForItsGroup() {
        let dropped = ask(.drop(name: "t"))
        let others =
            ask(.confirmMap) + ask(.drop(name: "t")) + ask(ControllerSimulationTests.create("t"))
        #expect((dropped + others).answers.isEmpty)
        #expect(others.commands.isEmpty)
        #expect(bench.obey(dropped).answers.map { $0?.code } == [nil, .tableNotFound, nil, nil])
        #expect(bench.store.durable.tables.map(\.name) == ["u", "t"])
    }

    @Test mutating func otherNamesDoNotWait() {
        #expect(ask(.drop(name: "t")).answers.isEmpty)
        #expect(bench.obey(ask(ControllerSimulationTests.create("v"))).answers == [nil])
        #expect(bench.obey(ask(.drop(name: "u"))).answers == [nil])
    }

    @Test mutating func aQuestionWaitsForEarlierDropsOnly() {
        let first = ask(.drop(name: "t"))
        #expect(ask(.confirmMap).answers.isEmpty)
        let second = ask(.drop(name: "u"))
        #expect(ask(.confirmMap).answers.isEmpty)
        #expect(bench.obey(first).answers == [nil, nil])
        #expect(bench.obey(second).answers == [nil, nil])
        #expect(ask(.confirmMap).answers == [nil])
    }

    @Test mutating func aGroupThatDoesNothingIsWaitedForOnce() {
        let patience = bench.controller.settings.dropPatience
        #expect((ask(.drop(name: "t")) + ask(.confirmMap)).answers.isEmpty)
        #expect(pass(patience - .milliseconds(200)).answers.isEmpty)
        #expect(pass(.milliseconds(400)).answers == [nil, nil])
        #expect(bench.controller.proceduresInFlight == 1)
        #expect(ask(.confirmMap).answers == [nil])
    }

    @Test mutating func aGroupWithoutMajorityIsNotWaitedFor() {
        bench.pass(.seconds(10))
        #expect(ask(.drop(name: "t")).answers == [nil])
    }

    @Test mutating func aControllerThatResignsAnswersAll() {
        #expect((ask(.drop(name: "t")) + ask(.confirmMap)).answers.isEmpty)
        #expect(bench.step(.leaseLost).answers.count == 2)
    }

    @Test mutating func theNextControllerWaitsToo() throws {
        #expect(ask(.drop(name: "t")).answers.isEmpty)
        let next = try ControllerBench(store: bench.store)
        var effects = next.step(.tableRequest(RequestID(1), .confirmMap))
        effects += next.pass(.milliseconds(200))
        let cluster = next.controller.cluster
        effects += next.register(
            1, ControllerBench.registration("node-1", node: NodeID(1), cluster: cluster))
        // Half of the nodes must confirm the metadata.
        effects += next.register(
            2, ControllerBench.registration("node-2", node: NodeID(2), cluster: cluster))
        effects += next.beat(
            1, node: 1, [ControllerBench.report(replica: 1, leads: true, term: 1, last: (1, 10))])
        effects += next.pass(.milliseconds(100))
        #expect(effects.answers.isEmpty)
        #expect(next.obey(effects).answers == [nil])
    }
}
