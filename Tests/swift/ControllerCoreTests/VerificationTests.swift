// The steps of a verification, on a cluster that the test describes, and the formats of its results.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

/// Group N has three replicas, on the nodes 10 N + 1 to 10 N + 3.
private struct DescribedCluster: VerifiedCluster {
    var shards: [VerifiedShard] = []

    var verdicts = ReplicaVerdicts()
    var hasRequestedVerification = false

    var quorumTableCount: Int { 0 }
    var verifiableShards: [Shard] { shards.map(\.shard) }

    func verifiedShard(_ id: ShardID) -> VerifiedShard? { shards.first { $0.shard.id == id } }

    subscript(id: UInt32) -> VerifiedShard {
        get { verifiedShard(ShardID(id))! }
        set { shards[shards.firstIndex { $0.shard.id == ShardID(id) }!] = newValue }
    }

    /// Replaces any shard with that ID, under a higher epoch.
    mutating func set(
        _ id: UInt32, table: UInt32 = 1, _ start: String, _ end: String?, group: UInt32
    ) {
        let epoch = verifiedShard(ShardID(id))?.shard.epoch.next() ?? Epoch(1)
        shards.removeAll { $0.shard.id == ShardID(id) }
        let replicas = (10 * group + 1...10 * group + 3).map {
            VerifiedShard.Replica(
                id: ReplicaID($0), node: NodeID($0), nodeName: "n\($0)", incarnation: 1)
        }
        let shard = Shard(
            id: ShardID(id), table: TableID(table),
            range: KeyRange(start: Bytes(start.utf8), end: end.map { Bytes($0.utf8) }),
            group: GroupID(group), epoch: epoch, state: .active)
        shards.append(
            VerifiedShard(
                shard: shard, tableName: "t\(table)", liveReplicas: replicas, replicaCount: 3,
                leader: replicas[0].node, appliedIndex: LogIndex(10), digests: [], competitor: nil,
                patience: .seconds(10)))
    }

    /// The live replicas report these digests, in order.
    mutating func report(
        _ id: UInt32, _ values: [UInt64] = [7, 7, 7], at index: UInt64 = 20,
        collections: CollectionReport? = CollectionReport()
    ) {
        let shard = self[id].shard
        self[id].digests = zip(self[id].liveReplicas, values).map { replica, value in
            var digest = ShardDigest(
                group: shard.group, replica: replica.id, shard: shard.id, epoch: shard.epoch,
                index: LogIndex(index), digest: value, records: 5)
            digest.collections = collections
            return digest
        }
    }
}

private struct Run {
    var cluster = DescribedCluster()
    var verification = TableVerification(
        VerificationRecord(tables: TableID(0)...TableID(9), named: nil))
    var now = Instant.origin
    private let operation = OperationSnapshot(
        OperationRecord(kind: .verifyTables, step: .verifying))

    /// The shards for which it sends a command. Leaders confirm them if `confirms` is set.
    mutating func advance(by seconds: UInt64 = 0, confirms: Bool = true) -> [UInt32] {
        now = now + .seconds(seconds)
        var inspected: [UInt32] = []
        // The second step follows a change of the shards that the first has noticed.
        for _ in 0..<2 {
            let actions = verification.advance(operation, in: cluster, now: now)
            for case .request(.shard(_, .inspect(let shard, _)), _, let subject) in actions {
                inspected.append(shard.rawValue)
                guard confirms else { continue }
                _ = verification.commandEnded(
                    .success, about: subject, operation, in: cluster, now: now)
            }
        }
        return inspected
    }

    static func ofOneShard() -> Run {
        var run = Run()
        run.cluster.set(1, "", nil, group: 1)
        #expect(run.advance() == [1])
        return run
    }
}

@Suite struct VerificationTests {
    private static func damage(_ keys: [String]) -> CollectionReport {
        var report = CollectionReport()
        for key in keys { report.add(.init(Bytes(key.utf8), problem: "page 1 is missing")) }
        return report
    }

    @Test func eachNodeReadsOneShardAndResultsAreRecordedInOrder() {
        var run = Run()
        run.cluster.set(3, "", "f", group: 1)
        run.cluster.set(2, "f", "s", group: 1)
        run.cluster.set(1, "s", nil, group: 2)
        run.cluster.set(4, table: 10, "", nil, group: 3)
        #expect(run.advance() == [3, 1])
        run.cluster.report(1)
        #expect(run.advance() == [] && run.verification.record.shardCount == 0)
        run.cluster.report(3)
        #expect(run.advance() == [2] && run.verification.percent == 33)

        // A new controller repeats only what the record lacks.
        run.verification = TableVerification(run.verification.record)
        #expect(run.advance() == [2, 1])
        run.cluster.report(2)
        run.cluster.report(1, at: 21)
        #expect(run.advance() == [] && run.verification.isComplete)
        #expect(run.verification.record.recordCount == 15)
    }

    @Test func theUpperHalfOfASplitIsNotSkipped() {
        var run = Run.ofOneShard()
        run.cluster.set(5, table: 2, "", nil, group: 1)
        run.verification = TableVerification(run.verification.record)
        #expect(run.advance() == [1])
        run.cluster.set(1, "", "m", group: 1)
        run.cluster.set(2, "m", nil, group: 1)
        #expect(run.advance() == [1])
        run.cluster.report(1)
        #expect(run.advance() == [2])
        run.cluster.report(2)
        #expect(run.advance() == [5])
    }

    @Test func aMergeWithVerifiedKeysListsTheirDamageOnce() {
        var run = Run()
        run.cluster.set(1, "", "m", group: 1)
        run.cluster.set(2, "m", nil, group: 1)
        #expect(run.advance() == [1])
        run.cluster.report(1, collections: Self.damage(["a"]))
        #expect(run.advance() == [2])
        run.cluster.shards.removeAll()
        run.cluster.set(1, "", nil, group: 1)
        #expect(run.advance() == [1])
        run.cluster.report(1, collections: Self.damage(["a", "z"]))
        #expect(run.advance() == [] && run.verification.isComplete)
        #expect(run.verification.record.findings.damaged.map(\.keyText) == ["a", "z"])
        #expect(run.verification.record.findings.damagedCount == 2)
    }

    @Test func digestsOfOtherPositionsAreNotCompared() {
        var run = Run.ofOneShard()
        run.cluster.report(1, [1, 2, 3], at: 10)
        #expect(run.advance() == [] && !run.verification.isComplete)
        run.cluster.report(1, [7, 7, 8])
        run.cluster[1].digests[2].index = LogIndex(19)
        #expect(run.advance() == [] && !run.verification.isComplete)
        run.cluster.report(1)
        #expect(run.advance() == [] && run.verification.record.findings.isEmpty)
        #expect(run.verification.isComplete)
    }

    @Test(
        arguments: [
            ([8, 7, 7], ["n11"], true), ([7, 8, 9], ["n11", "n12", "n13"], false),
            ([7, 8], ["n11", "n12"], false),
        ] as [([UInt64], [String], Bool)])
    func onlyAMajorityDecidesWhichReplicaIsWrong(
        digests: [UInt64], nodes: [String], hasMajority: Bool
    ) {
        var run = Run.ofOneShard()
        run.cluster[1].liveReplicas.removeLast(3 - digests.count)
        run.cluster.report(1, digests)
        _ = run.advance()
        let divergences = run.verification.record.findings.divergences
        #expect(divergences.map(\.nodes) == [nodes] && divergences[0].hasMajority == hasMajority)
        #expect(run.verification.record.partialShardCount == UInt64(3 - digests.count))
    }

    @Test func aMinorityOfReplicasIsNoResult() {
        var run = Run.ofOneShard()
        run.cluster[1].liveReplicas.removeLast(2)
        run.cluster.report(1)
        #expect(run.advance() == [] && !run.verification.isComplete)
    }

    @Test func itYieldsToOtherOperationsAndStartsAgain() {
        var run = Run.ofOneShard()
        run.cluster[1].competitor = OperationID(4)
        // A stop would also hold the copy of a move.
        var paused = run.verification
        #expect(paused.suspend(in: run.cluster).heldShards == [])
        #expect(run.advance(by: 100) == [])
        run.cluster[1].competitor = nil
        #expect(run.advance() == [1])
        run.cluster.report(1, collections: nil)
        #expect(run.advance() == [1])
        run.cluster[1].liveReplicas[1].incarnation += 1
        #expect(run.advance() == [1])
        #expect(run.verification.suspend(in: run.cluster).heldShards == [ShardID(1)])
    }

    @Test func eachTimeoutDoublesTheNextWait() {
        var run = Run()
        run.cluster.set(1, "", nil, group: 1)
        #expect(run.advance(confirms: false) == [1])
        #expect(run.advance(by: 1) == [])
        #expect(run.advance(by: 1) == [1])
        #expect(run.advance(by: 19) == [])
        #expect(run.advance(by: 1) == [1])
    }

    @Test func findingsAreBoundedAndSurviveTheStore() throws {
        var run = Run.ofOneShard()
        let keys = (0..<150).map { "\($0)" + String(repeating: "k", count: 1_000) }
        run.cluster.report(1, [7, 7, 8], collections: Self.damage(keys))
        _ = run.advance()
        var record = OperationRecord(
            id: OperationID(1), kind: .verifyTables, step: .failed, group: .none, old: .nowhere,
            new: .nowhere)
        record.verification = run.verification.record
        var writer = ByteWriter()
        record.encode(into: &writer)
        #expect(writer.count < 32 << 10)
        #expect(try ByteReader.decode(writer.bytes, OperationRecord.init(from:)) == record)
        let findings = run.verification.record.findings
        #expect(findings.damagedCount == 150 && findings.damaged.count == 100)
    }

    @Test(arguments: [false, true])
    func aHeartbeatCarriesTheReportsOfInspections(hasLoad: Bool) throws {
        var cluster = DescribedCluster()
        cluster.set(1, "", nil, group: 1)
        cluster.report(1, collections: Self.damage(["a"]))
        cluster[1].digests[0].collections = nil
        let heartbeat = NodeHeartbeat(
            node: NodeID(1), incarnation: 1, sequence: 1, mapRevision: .none, loopDelay: .zero,
            disks: [], replicas: [], shards: [],
            load: hasLoad ? LoadReport(groups: [], shards: []) : nil, digests: cluster[1].digests,
            silentFollowers: [])
        var writer = ByteWriter()
        heartbeat.encode(into: &writer)
        #expect(try ByteReader.decode(writer.bytes, NodeHeartbeat.init(from:)) == heartbeat)
    }
}
