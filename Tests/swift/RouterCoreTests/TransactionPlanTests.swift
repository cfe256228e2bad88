// What leaves as one operation, and what cannot.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct TransactionPlanTests {
    private func route(_ shard: UInt32, _ group: UInt32) -> ClusterMap.Route {
        ClusterMap.Route(
            table: TableID(4),
            location: ShardLocation(
                shard: ShardID(shard), epoch: Epoch(shard + 1), group: GroupID(group)))
    }

    private func add(
        _ key: String, _ value: String, _ route: ClusterMap.Route, part: UInt32 = 0,
        to plan: inout TransactionPlan
    ) {
        Bytes(key.utf8).withUnsafeBytes { key in
            Bytes(value.utf8).withUnsafeBytes { value in
                plan.add(
                    .put, flags: .wantsPrevious, route: route, key: key, value: value,
                    for: Destination(client: 1, slot: 2, part: part))
            }
        }
    }

    private func watch(
        _ key: String, _ sequencer: Sequencer, _ route: ClusterMap.Route,
        in plan: inout TransactionPlan
    ) {
        Bytes(key.utf8).withUnsafeBytes { plan.watch($0, at: route, sequencer) }
    }

    @Test func aNodeReadsWhatWasPlanned() throws {
        var plan = TransactionPlan()
        let seen = Sequencer(time: 7, counter: 1, node: NodeID(2))
        watch("w1", seen, route(1, 3), in: &plan)
        watch("w2", .zero, route(2, 3), in: &plan)
        add("a", "1", route(1, 3), part: 0, to: &plan)
        add("b", "22", route(2, 3), part: 1, to: &plan)
        #expect(plan.obstacle == nil && plan.route?.location.group == GroupID(3))
        #expect(plan.steps.map(\.destination.part) == [0, 1])
        try plan.encode().withRawBytes { (bytes) throws(DatabaseError) in
            var reader = ByteReader(bytes)
            let transaction = try Transaction(from: &reader)
            #expect(
                transaction.watched.map { Bytes($0.key) } == [Bytes("w1".utf8), Bytes("w2".utf8)])
            #expect(transaction.watched.map(\.sequencer) == [seen, .zero])
            #expect(transaction.watched.map(\.epoch) == [Epoch(2), Epoch(3)])
            #expect(transaction.operations.map { Bytes($0.value) } == [[0x31], [0x32, 0x32]])
            #expect(transaction.operations.map(\.shard) == [ShardID(1), ShardID(2)])
            #expect(transaction.operations.allSatisfy { $0.flags == .wantsPrevious })
        }
    }

    @Test func theFirstTwoThatLieApartAreNamed() {
        var plan = TransactionPlan()
        watch("w", .zero, route(1, 1), in: &plan)
        add("a", "", route(1, 1), to: &plan)
        add("b", "", route(2, 2), to: &plan)
        add("c", "", route(3, 3), to: &plan)
        guard case .apart(let one, let other) = plan.obstacle else {
            Issue.record("\(String(describing: plan.obstacle))")
            return
        }
        #expect([one.key, other.key] == [Bytes("w".utf8), Bytes("b".utf8)])
        #expect(one.table == TableID(4))
    }

    @Test func aPlanWithoutRecordsGoesNowhere() { #expect(TransactionPlan().route == nil) }

    @Test func noMoreIsPlannedThanTakesEffectAtOnce() throws {
        var plan = TransactionPlan()
        for _ in 0..<Limits.atomicOperationsMax { add("a", "", route(1, 1), to: &plan) }
        #expect(plan.obstacle == nil)
        add("a", "", route(1, 1), to: &plan)
        #expect(plan.obstacle == .tooLarge)

        // Exactly as many bytes as an operation may have.
        plan = TransactionPlan()
        watch("ww", .zero, route(1, 1), in: &plan)
        add("a", "", route(1, 1), to: &plan)
        let rest = Limits.atomicBytesMax - plan.encode().count - ClientOperation.headerByteCount - 1
        let value = String(repeating: "v", count: rest)
        var full = plan
        add("a", value, route(1, 1), to: &full)
        #expect(full.obstacle == nil && full.encode().count == Limits.atomicBytesMax)
        add("a", value + "v", route(1, 1), to: &plan)
        #expect(plan.obstacle == .tooLarge)
    }
}
