// The steps of a decommission, without a controller.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct DecommissionMachineTests {
    private let now = FakeClusterState.start
    private var cluster = FakeClusterState()

    /// Starts a decommission as operation 7, and applies its weights.
    private mutating func start(_ nodes: UInt32...) throws -> OperationRecord {
        let change = try #require(
            Decommission.start(nodes.map { NodeID($0) }, in: cluster).storedChange)
        for (node, weight) in change.weights { cluster.nodes.update(node) { $0.weight = weight } }
        var record = change.record
        record.id = OperationID(7)
        return record
    }

    private func advance(_ record: OperationRecord, after time: Nanoseconds = .zero)
        -> [OperationAction]
    {
        var machine = Decommission()
        return machine.advance(OperationSnapshot(starting: record), in: cluster, now: now + time)
    }

    private func drain(of node: UInt32, parent: OperationID) -> OperationRecord {
        OperationRecord(
            id: OperationID(8), kind: .drain, step: .moving, parent: parent,
            old: FakeClusterState.placement(on: node))
    }

    private mutating func run(_ records: OperationRecord...) {
        cluster.operations = Operations(records, next: 20, now: now)
    }

    private func weights(_ change: OperationChange) -> [[UInt32]] {
        change.weights.map { [$0.node.rawValue, UInt32($0.weight)] }
    }

    @Test func oneTransactionExcludesAllNodesAndRemembersTheirState() throws {
        var cluster = cluster
        cluster.nodes.update(NodeID(3)) { $0.weight = 20 }
        let change = try #require(
            Decommission.start([NodeID(3), NodeID(4)], in: cluster).storedChange)
        #expect(weights(change) == [[3, 0], [4, 0]])
        #expect(change.nodes.map(\.id) == [NodeID(4)] && !change.nodes[0].isSpare)
        #expect(change.record.leaving.map(\.weight) == [20, 10])
        #expect(change.record.leaving.map(\.wasSpare) == [false, true])
    }

    @Test mutating func deadNodesAreDrainedFirstAndOneAtATime() throws {
        var record = try start(2, 3)
        cluster.stop(3)
        #expect(advance(record).storedChange?.record.step == .moving)
        record.step = .moving
        let part = try #require(advance(record).storedChange?.record)
        #expect(part.kind == .drain && part.old.node == NodeID(3) && part.parent == record.id)
        run(record, drain(of: 2, parent: record.id))
        #expect(advance(record).storedChange == nil)
        #expect(advance(record).lastNote == "draining n2 (1 of 2)")
    }

    @Test mutating func anOperatorsDrainIsAwaited() throws {
        var record = try start(3)
        record.step = .moving
        run(record, drain(of: 3, parent: .none))
        #expect(advance(record).storedChange == nil)
    }

    @Test mutating func aPauseStartsNothing() throws {
        var record = try start(3)
        (record.step, record.isPaused) = (.moving, true)
        #expect(advance(record).storedChange == nil)
    }

    @Test mutating func emptyNodesNeedNoDrain() throws {
        let record = try start(4, 5)
        #expect(advance(record).storedChange?.record.step == .done)
    }

    /// Returns the change that one machine stores after it has tried for `time`.
    private func changeAfterTrying(_ record: OperationRecord, for time: Nanoseconds)
        -> OperationChange?
    {
        var machine = Decommission()
        let snapshot = OperationSnapshot(starting: record)
        #expect(machine.advance(snapshot, in: cluster, now: now).storedChange == nil)
        return machine.advance(snapshot, in: cluster, now: now + time).storedChange
    }

    @Test mutating func onlyALastingRefusalOfTheFirstDrainRollsBack() throws {
        var record = try start(3)
        cluster.stop(4, 5)
        #expect(advance(record).lastNote == "no node is left")
        #expect(changeAfterTrying(record, for: .seconds(29)) == nil)
        let first = try #require(changeAfterTrying(record, for: .seconds(31)))
        #expect(first.record.step == .failed && weights(first) == [[3, 10]])
        #expect(first.record.outcome.contains("no drain was started"))
        record.step = .moving
        let later = try #require(changeAfterTrying(record, for: .seconds(31)))
        #expect(later.record.step == .failed && later.weights.isEmpty)
    }

    @Test mutating func aBusyGroupIsNoRefusal() throws {
        let record = try start(3)
        run(
            record,
            OperationRecord(
                id: OperationID(8), kind: .replaceReplica, step: .catchingUp, group: GroupID(1)))
        #expect(changeAfterTrying(record, for: .seconds(3_600)) == nil)
    }

    @Test(arguments: [true, false])
    mutating func anOperatorsCancelledDrainCountsUnlessItEndedEarlier(isEarlier: Bool) throws {
        var record = try start(3)
        (record.step, record.startedAt) = (.moving, 1_000)
        var own = drain(of: 3, parent: .none)
        (own.step, own.isCancelled, own.endedAt) = (.cancelled, true, isEarlier ? 900 : 1_100)
        run(record, own)
        #expect(advance(record).storedChange?.record.isCancelled == !isEarlier)
    }

    @Test mutating func theOutcomeOutlastsItsParts() throws {
        var record = try start(3)
        record.step = .done
        let parts = (UInt32(8)...300).map { id in
            OperationRecord(id: OperationID(id), kind: .drain, step: .done, parent: record.id)
        }
        cluster.operations = Operations([record] + parts, next: 1_000, now: now)
        #expect(cluster.operations.removeOldest(cluster: 1, wallClock: 0).first == OperationID(8))
        #expect(cluster.operations[record.id] != nil)
    }

    @Test mutating func aRollbackKeepsWhatAnOperatorChangedMeanwhile() throws {
        var record = try start(1, 2, 3, 4)
        record.isCancelled = true
        cluster.nodes.update(NodeID(1)) { $0.weight = 5 }
        for node: UInt32 in [2, 3] { cluster.nodes.update(NodeID(node)) { $0.isHeld = true } }
        run(record, drain(of: 2, parent: .none))
        let change = try #require(advance(record).storedChange)
        #expect(
            change.record.step == .cancelled && weights(change) == [[2, 10], [3, 10], [4, 10]])
        #expect(change.released == [NodeID(3)])
        #expect(change.nodes.map(\.id) == [NodeID(4)] && change.nodes[0].isSpare)
    }

    @Test mutating func aCancelledDrainCancelsTheWholeAndEndsFirst() throws {
        let record = try start(3)
        var part = drain(of: 3, parent: record.id)
        part.isCancelled = true
        run(record, part)
        let cancelled = try #require(advance(record).storedChange?.record)
        #expect(cancelled.isCancelled && !cancelled.isFinished)
        #expect(advance(cancelled).isEmpty)
    }
}
