// The source of a move loses its majority, and is recovered from a replica that has neither the latest writes nor
// the fence.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import ShardCore
import Testing

private let valueBytes = 64 << 10

@Suite struct RecoveredSourceTests {
    enum Fault { case restart, absence, repeatedCrashes }

    @Test(arguments: [OperationRecord.Step.done, .cancelled])
    func copiedRecordsSurvive(end: OperationRecord.Step) throws {
        let scenario = try MoveWithStaleReplica(engine: nil)
        let (cluster, move) = (scenario.cluster, scenario.move)
        try move.pause()
        try cluster.redis("HSET", "t", "during", "the move")
        try scenario.recoverSource()
        if end == .done { try move.resume() } else { try move.cancel(in: .copying) }
        try move.waitForEnd(end)

        let stored = try cluster.records()
        let copied = scenario.new.count { stored[$0.key] == $0.value }
        #expect(copied >= (1 << 20) / valueBytes && copied < scenario.new.count)
        var expected = scenario.old
        for number in 0..<copied { expected[key(number)] = scenario.new[key(number)] }
        expected["during"] = "the move"
        expectEqual(stored, expected)
    }

    @Test(arguments: [
        (Fault.restart, EngineKind.lsm), (.absence, .lsm), (.repeatedCrashes, .lsm),
        (.repeatedCrashes, .btree),
    ])
    func replicasConvergeIfOneCopiedLostRecords(fault: Fault, engine: EngineKind) throws {
        let scenario = try MoveWithStaleReplica(engine: engine)
        let (cluster, move, target) = (scenario.cluster, scenario.move, scenario.target)
        // The leader ingests slices that it cannot commit, and forgets them in its crash.
        let copiedByFollowers = try target.followers.map(cluster.movedBytes)
        try cluster.crash(target.followers)
        try cluster.run(for: .seconds(2))
        let copiedByLeader = try cluster.movedBytes(of: target.leader)
        try #require(copiedByFollowers.allSatisfy { $0 < copiedByLeader })
        try move.pause()
        try cluster.crash(target.leader)
        try cluster.start(fault == .absence ? target.followers : target.all)
        try scenario.recoverSource()
        try move.resume()

        var increments = 0
        switch fault {
        case .restart:
            // Only this case has writes during the resync.
            try cluster.poll("the end of the move") {
                increments += 1
                let count = try cluster.redis("HINCRBY", "t", "count", "1")
                #expect(count == "\(increments)")
                return move.isFinished
            }
        case .absence:
            try cluster.poll("the end of the copy") { move.step != .copying }
            try cluster.start(target.leader)
            try cluster.waitForLog(.snapshotInstalled, by: [target.leader])
        case .repeatedCrashes:
            for message in [LogMessage.copyingThroughLog, .receivingSnapshot] {
                try cluster.waitForLog(message, by: target.all)
                try #require(!move.isFinished)
                try cluster.restart(target.all)
            }
        }
        try move.waitForEnd()

        let stored = try cluster.records()
        let corrupt = scenario.new.keys.filter {
            stored[$0] != scenario.old[$0] && stored[$0] != scenario.new[$0]
        }
        #expect(corrupt.isEmpty)
        #expect(stored["count", default: "0"] == "\(increments)")
        for node in target.all {
            try cluster.makeLeader(node)
            try expectEqual(cluster.records(), stored)
        }
    }
}

/// A move to three other nodes that has copied 1 MiB. One source replica is down, and has only the `old` values.
private struct MoveWithStaleReplica {
    let cluster: TestCluster
    let old: Records
    let new: Records
    let move: TrackedOperation
    let target: Members
    private let source: Members

    init(engine: EngineKind?) throws {
        cluster = try TestCluster(
            engine: engine, nodes: 6, spares: 0, groups: 1, nodeSettings: ["copy.rate": "1MiB"])
        let table = try ModelTable(cluster)
        try table.fill(128, valueBytes: valueBytes)
        old = table.records
        try cluster.waitUntilReplicated()
        source = try cluster.members()
        try cluster.crash(source.followers[0])
        try table.fill(128, valueBytes: valueBytes)
        new = table.records
        move = try cluster.begin(API.Move(shard: cluster.shards()[0].id, to: "new"))
        try move.waitForCopy(bytes: 1 << 20)
        target = try cluster.members()
        try #require(Set(source.all).isDisjoint(with: target.all))
    }

    func recoverSource() throws {
        try #require(move.step == .copying)
        let lost = [source.leader, source.followers[1]]
        try cluster.crash(lost)
        cluster.simulation.replicaInvariants.isPastLost = true
        try cluster.start(source.followers[0])
        try cluster.poll("the lost nodes to be declared down") {
            try Set(cluster.admin(API.ListNodes()).nodes.filter { $0.state == "down" }.map(\.name))
                .isSuperset(of: lost)
        }
        try cluster.complete(API.RecoverGroup(group: source.group))
        try cluster.poll("the reconciliation") {
            try cluster.admin(API.ListOperations()).operations.contains {
                $0.kind == "reconcile" && $0.finished
            }
        }
    }
}
