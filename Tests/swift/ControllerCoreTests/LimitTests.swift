// What the controller accepts at its edge goes all the way, and what a group cannot take ends in a refusal.

import KVBase
import NodeCore
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct LimitTests {
    private typealias Base = ShardOperationTests

    private static func create(_ name: String, _ splits: [Bytes]) -> TableRequest {
        .create(
            name: name, partitioning: .range, engine: .lsm, replicas: nil, splitPoints: splits,
            ifMissing: false)
    }

    private static func key(_ first: UInt8, _ count: Int) -> Bytes {
        [first] + Bytes(repeating: 0x71, count: count - 1)
    }

    // MARK: Groups without room

    /// Table `long` in groups 1 and 2, cut at a key of 600,000 bytes; group 2 is filled with bounds of shards
    /// that the controller does not know of.
    private func full(seed: UInt64) -> ClusterSimulation {
        let simulation = Base.cluster(seed: seed)
        simulation.request(1, Self.create("long", [Self.key(0x6D, 600_000)]))
        simulation.run(for: .seconds(1))
        var id: UInt32 = 1_000
        var refusal: DatabaseError?
        while refusal == nil {
            id += 1
            let shard = Shard(
                id: ShardID(id), table: TableID(id),
                range: KeyRange(start: Self.key(0x6D, 600_000), end: nil), group: GroupID(2),
                epoch: Epoch(1), state: .active)
            refusal = simulation.apply(
                .createShard(OwnedShard(shard: shard, partitioning: .range)), in: GroupID(2))
        }
        #expect(refusal?.code == .tooLarge && id > 1_010)
        return simulation
    }

    /// Else its clients would wait for ever: the source is fenced already.
    @Test func aShardGoesBackWhereTheTargetHasNoRoom() throws {
        let simulation = full(seed: 40)
        let shard = try #require(
            Base.shards(simulation).last { $0.group == GroupID(1) && $0.range.byteCount > 256 })
        simulation.operate(2, .move(shard.id, to: .group(GroupID(2))))
        simulation.run(for: .seconds(3))
        let ended = try #require(simulation.store.durable.operations.last)
        #expect(ended.step == .cancelled, "\(ended.step)")
        #expect(Golden.mismatch(ended.outcome, "move refused") == nil)
        let held = simulation.states[GroupID(1)]?.state.shards[shard.id]
        #expect(held?.phase == .owned)
        #expect(simulation.violations == [] && simulation.store.violations == [])
    }

    @Test func aCutThatDoesNotFitFails() throws {
        let simulation = full(seed: 41)
        let shard = try #require(
            Base.shards(simulation).last { $0.group == GroupID(2) && $0.range.byteCount > 256 })
        simulation.operate(
            2,
            .split(
                SplitRequest(
                    table: "long", shard: shard.id, at: Self.key(0x70, 300_000), to: nil)))
        simulation.run(for: .seconds(2))
        let ended = try #require(simulation.store.durable.operations.last)
        #expect(ended.step == .failed)
        #expect(Golden.mismatch(ended.outcome, "split refused") == nil)
        #expect(Base.shards(simulation).count == 4)
    }

    @Test func aTableThatDoesNotFitIsRefusedAndLeavesNothing() {
        let simulation = full(seed: 42)
        simulation.request(2, Self.create("more", [Self.key(0x6D, 600_000)]))
        simulation.run(for: .seconds(2))
        #expect(simulation.responses[RequestID(2)]?.first??.code == .tooLarge)
        #expect(simulation.store.durable.tables.map(\.name) == ["t", "long"])
        #expect(Base.shards(simulation).count == 4)
        // The name is free.
        simulation.request(3, Self.create("more", []))
        simulation.run(for: .seconds(1))
        #expect(simulation.responses[RequestID(3)] == [nil])
    }

    /// Another controller would go on with a creation whose end was never stored.
    @Test func aTableIsGivenUpBeforeAnybodyHearsOfIt() throws {
        let bench = try ControllerBench.threeNodes()
        let sent = bench.step(.tableRequest(RequestID(1), Self.create("full", []))).commands
        let command = try #require(sent.first)
        bench.holdsStores = true
        let refused = CommandOutcome(
            id: command.id, controllerTerm: bench.controller.term,
            error: DatabaseError(.tooLarge, "the group is full"))
        #expect(bench.step(.outcomes(command.connection, [refused])).answers.isEmpty)
        #expect(bench.release().answers.map { $0?.code } == [.tooLarge])
    }

    // MARK: Records and transactions

    /// Whatever happens to a shard whose bounds are as long as they may be with metadata in etcd.
    @Test func recordsOfTheLongestBoundsFitEtcd() throws {
        var options = Base.options()
        options.settings.recordBytesMax = Limits.etcdRecordBytesMax
        let simulation = Base.cluster(seed: 43, options)
        var most = 0
        for count in stride(from: Limits.etcdRecordBytesMax, to: 0, by: -1_024) {
            let request = Self.create("edge", [Self.key(0x6D, count)])
            let objection = TableRules.objection(
                to: request, splitBytesMax: Limits.splitBytesMax,
                recordBytesMax: Limits.etcdRecordBytesMax)
            guard objection == nil else {
                #expect(objection?.message.contains("in etcd") == true)
                continue
            }
            most = count
            simulation.request(1, request)
            break
        }
        #expect(most > 1_000_000)
        simulation.run(for: .seconds(1))
        #expect(simulation.responses[RequestID(1)] == [nil])
        let upper = try #require(Base.shards(simulation).last)
        simulation.operate(2, .move(upper.id, to: .any))
        simulation.run(for: .seconds(2))
        let lower = try #require(
            Base.shards(simulation).last { $0.table == upper.table && $0.id != upper.id })
        simulation.operate(3, .merge(lower.id))
        simulation.run(for: .seconds(2))
        #expect(Base.steps(simulation) == [.done, .done])
        simulation.operate(
            4, .split(SplitRequest(table: "edge", at: Self.key(0x6D, most), to: .any)))
        simulation.run(for: .seconds(2))
        #expect(Base.steps(simulation) == [.done, .done, .done])
        #expect(simulation.store.largestRecord > most)
        // With the 64 bytes by which etcd's store measures them.
        #expect(simulation.store.largestRecord + 64 <= Limits.etcdRecordBytesMax)
        ControllerSimulationTests.expectConverged(simulation, "the longest bounds")
    }

    /// What the log of the metadata takes for a transaction, and a little more.
    private func bytes(_ transaction: MetadataTransaction) -> Int {
        transaction.changes.reduce(1_024) { sum, change in
            guard case .put(_, let value, _) = change else { return sum + change.key.count + 24 }
            return sum + change.key.count + value.count + 24
        }
    }

    @Test func theLargestTableFitsATransaction() throws {
        let bench = try ControllerBench.threeNodes()
        bench.holdsStores = true
        let count = Limits.initialShardsMax - 1
        let splits = (0..<count).map { number in
            [UInt8(number >> 8), UInt8(number & 0xFF)]
                + Bytes(repeating: 1, count: Limits.splitBytesMax / count - 2)
        }
        let effects = bench.step(.tableRequest(RequestID(1), Self.create("largest", splits)))
        #expect(effects.answers.isEmpty, "it was refused")
        let stored = effects.compactMap { effect -> Int? in
            if case .store(let transaction, _) = effect { bytes(transaction) } else { nil }
        }
        let most = try #require(stored.max())
        #expect(most > 2 * Limits.splitBytesMax - 8_192 && most < Limits.transactionBytesMax)
    }

    /// Splits give a table more shards and longer bounds than it was created with.
    @Test func aTableOfAnySizeIsDropped() throws {
        let bench = try ControllerBench.threeNodes { $0.deletionsMax = 5 }
        var stored: [MetadataTransaction] = []
        func respond(_ effects: [ControllerEffect]) {
            for case .store(let transaction, _) in effects { stored.append(transaction) }
            for command in effects.commands {
                let outcome = CommandOutcome(
                    id: command.id, controllerTerm: bench.controller.term, error: nil)
                respond(bench.step(.outcomes(command.connection, [outcome])))
            }
        }
        let splits = (1...12 as ClosedRange<UInt8>).map { Self.key($0, 300_000) }
        respond(bench.step(.tableRequest(RequestID(1), Self.create("wide", splits))))
        #expect(bench.store.durable.tables.map(\.state) == [.active])
        stored = []
        respond(bench.step(.tableRequest(RequestID(2), .drop(name: "wide"))))
        #expect(bench.store.durable.tables.isEmpty && bench.store.durable.shards.isEmpty)
        #expect(bench.controller.tables.isEmpty && bench.controller.shards.isEmpty)
        #expect(stored.count > 3)
        #expect(stored.allSatisfy { $0.changes.count <= 6 && bytes($0) < 4_096 })
    }

    /// A controller that takes over in the middle of a drop deletes what is left.
    @Test func aDropInPiecesIsGoneOnWith() {
        for time in stride(from: UInt64(0), to: 60, by: 4) {
            var options = Base.options()
            options.settings.deletionsMax = 2
            let simulation = ClusterSimulation(seed: 44, options)
            simulation.run(for: .seconds(3))
            simulation.request(
                1, ControllerSimulationTests.create("h", .hash(virtualRanges: 9)))
            simulation.run(for: .seconds(1))
            simulation.request(2, .drop(name: "h"))
            simulation.run(for: .milliseconds(time))
            simulation.crashController()
            simulation.run(for: .seconds(4))
            let state = simulation.store.durable
            let comment: Comment = "another controller after \(time) ms"
            // The request itself may have been lost.
            let isThere = state.tables.map(\.state) == [.active]
            #expect(isThere || state.tables.isEmpty, comment)
            #expect(state.shards.count == (isThere ? 9 : 0), comment)
            #expect(simulation.shardDifferences == [] && simulation.violations == [], comment)
        }
    }

    // MARK: Counts and words

    @Test func tablesOnTheirWayCountToo() throws {
        let bench = try ControllerBench.threeNodes { $0.tablesMax = 2 }
        bench.holdsStores = true
        func answers(_ number: UInt64) -> [DatabaseError?] {
            bench.step(.tableRequest(RequestID(number), Self.create("t\(number)", []))).answers
        }
        #expect(answers(1).isEmpty && answers(2).isEmpty)
        #expect(answers(3).first??.code == .tooLarge)
    }

    /// They are stored with the operation, and with the decisions.
    @Test func wordsAboutLongKeysStayShort() throws {
        let simulation = Base.cluster(seed: 45)
        simulation.request(1, Self.create("long", [Self.key(0x6D, 9_000)]))
        simulation.run(for: .seconds(1))
        let lower = try #require(
            Base.shards(simulation).first { $0.range.end?.count == 9_000 })
        simulation.operate(2, .merge(lower.id))
        simulation.run(for: .seconds(2))
        let state = simulation.store.durable
        #expect(state.operations.last?.step == .done)
        #expect(Golden.mismatch(state.operations.last?.outcome, "long key") == nil)
        #expect(state.operations.allSatisfy { $0.outcome.utf8.count < 1_000 })
        #expect(state.decisions.allSatisfy { $0.text.utf8.count < 2_000 })
    }

    @Test func nodesWithTextsBeyondTheirBoundAreRefused() throws {
        let bench = try ControllerBench()
        func code(_ zone: String) -> ErrorCode? {
            bench.register(9, ControllerBench.registration("a", zone: zone)).rejections.first?.code
        }
        #expect(
            code(String(repeating: "z", count: Limits.nodeTextBytesMax + 1)) == .invalidRequest)
        #expect(code(String(repeating: "z", count: Limits.nodeTextBytesMax)) == nil)
    }
}
