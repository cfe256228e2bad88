// By default the controller merges what it split, and only proposes to undo what an operator did.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct ColdShardTests {
    private let simulation: ClusterSimulation

    /// Six nodes and two groups at the highest format version, with default settings for merging. The idle table `t` has one shard.
    init() throws {
        let simulation = HotShardTests.cluster(
            seed: 91, .even(96, bytes: 1 << 20), nodes: 6, rate: nil
        ) {
            $0.tickInterval = .milliseconds(100)
            $0.beatInterval = .milliseconds(500)
            $0.settings.nodeSuspectAfter = .seconds(2)
            $0.settings.leaderlessGrace = .seconds(2)
            $0.settings.nominationTimeout = .seconds(2)
        }
        self.simulation = simulation
        try #require(simulation.controller?.formatVersion == .highest)
    }

    private var shards: [Shard] {
        simulation.store.durable.shards.sorted { compareBytes($0.range.start, $1.range.start) < 0 }
    }

    private var groupCount: Int { simulation.store.durable.groups.count }

    private var merges: [OperationRecord] {
        simulation.store.durable.operations.filter { $0.kind == .merge }
    }

    private var proposals: [OperationRecord] { merges.filter { $0.step == .proposed } }

    private var log: Comment {
        "\(HotShardTests.why(simulation).suffix(30).joined(separator: "\n"))"
    }

    private func ask(_ request: OperationRequest) throws {
        let number = UInt64(100 + simulation.operationResponses.count)
        simulation.operate(number, request)
        simulation.run(for: .seconds(4))
        _ = try #require(simulation.operationResponses[RequestID(number)]).get()
    }

    private func split(at key: String) throws {
        try ask(.split(SplitRequest(table: "t", at: Bytes(key.utf8), to: nil)))
    }

    /// Lets the wall clock, which times cold shards, run 300 times as fast as the simulation.
    private func pass(minutes: Int) {
        for _ in 0..<minutes / 10 {
            simulation.clockOrigin += 598_000
            simulation.sendClock()
            simulation.run(for: .seconds(2))
        }
    }

    private func burst(rate: UInt64 = 200, seconds: UInt64 = 90) {
        simulation.traffic?.setRate(rate)
        simulation.run(for: .seconds(seconds))
        simulation.traffic?.setRate(1)
    }

    /// Makes a rule split `t` in two groups, and shortens the waits of merges.
    private func splitByRule() throws {
        try ask(.configure(name: "split.rate", value: "2000"))
        burst(rate: 40, seconds: 45)
        try #require(shards.count == 2 && shards[0].group != shards[1].group, log)
        try ask(.configure(name: "merge.quiet", value: "1s"))
    }

    private func letMergesBecomeDue() throws {
        try ask(.configure(name: "merge.sustain", value: "1s"))
        simulation.run(for: .seconds(15))
    }

    @Test func aDayAfterABurstShardsAndGroupsAreBackWhereTheyBegan() throws {
        burst()
        // What remains is just below the limit for cold shards.
        simulation.traffic?.setRate(2)
        let peak = shards.count
        try #require(peak >= 4 && groupCount >= 4, log)
        // The origin of the boundaries outlives both the operations and the controller.
        var pruning = MetadataTransaction()
        pruning.changes = simulation.store.durable.operations.map {
            .delete(key: StoreKey.operation($0.id))
        }
        _ = simulation.store.commit(pruning)
        simulation.crashController()
        simulation.run(for: .seconds(10))
        pass(minutes: 23 * 60 + 50)
        #expect(shards.count == peak, log)
        for _ in 0..<6 {
            pass(minutes: 10)
            simulation.run(for: .seconds(20))
        }
        #expect(shards.count == 1, log)
        simulation.run(for: .seconds(620))
        #expect(groupCount == 2, log)
        ControllerSimulationTests.expectConverged(simulation, "merged")
    }

    @Test func aDailyBurstKeepsItsShards() throws {
        for _ in 0..<2 {
            burst()
            pass(minutes: 23 * 60 + 50)
        }
        #expect(shards.count >= 4 && merges.isEmpty, log)
    }

    @Test func fewButExpensiveRequestsAreNotCold() throws {
        try splitByRule()
        simulation.traffic?.isWriting = true
        try ask(.configure(name: "merge.cold", value: "auto"))
        try letMergesBecomeDue()
        #expect(merges.isEmpty, log)
    }

    @Test func anOperatorsSplitIsOnlyProposedAndBlocksNoOtherMerge() throws {
        try splitByRule()
        try split(at: "k00010")
        try split(at: "k00090")
        try ask(.configure(name: "split.hot", value: "propose"))
        try letMergesBecomeDue()
        #expect(shards.count == 4 && !proposals.isEmpty, log)
        try ask(.configure(name: "split.hot", value: "default"))
        simulation.run(for: .seconds(15))
        #expect(shards.map(\.range.start) == ["", "k00010", "k00090"].map { Bytes($0.utf8) }, log)
        // The proposal that remains is up to date.
        try ask(.apply(try #require(proposals.first, log).id))
        #expect(shards.count == 2, log)
    }

    @Test func anOperatorsMoveIsNotUndone() throws {
        try splitByRule()
        try ask(.move(shards[1].id, to: .new))
        try letMergesBecomeDue()
        #expect(merges.map(\.step) == [.proposed], log)
    }

    @Test(arguments: ["auto", "default"])
    func aWaitingProposalIsReplacedWhenNoApprovalIsNeeded(mode: String) throws {
        try splitByRule()
        try ask(.configure(name: "merge.cold", value: "propose"))
        try letMergesBecomeDue()
        #expect(merges.map(\.step) == [.proposed], log)
        try ask(.configure(name: "merge.cold", value: mode))
        simulation.run(for: .seconds(5))
        #expect(merges.map(\.step) == [.cancelled, .done], log)
    }

    @Test func aMergeSeparatesNoColocatedTables() throws {
        try splitByRule()
        simulation.request(1_001, ControllerSimulationTests.create("u"))
        simulation.run(for: .seconds(2))
        let halves = shards.filter { $0.range != .all }
        let other = try #require(shards.first { $0.range == .all })
        if other.group != halves[1].group { try ask(.move(other.id, to: .group(halves[1].group))) }
        let link = TransactionLink(
            first: halves[1].id, second: other.id, isRefused: false, client: "shop")
        simulation.send(.transactionLinks([link]))
        try letMergesBecomeDue()
        #expect(merges.isEmpty, log)
        try ask(.colocation(.release(["t"])))
        simulation.run(for: .seconds(5))
        #expect(merges.map(\.step) == [.done], log)
    }
}
