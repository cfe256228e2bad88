import KVBase
import ShardCore
import Testing

@Suite struct LoadCostTests {
    private func heartbeat(cost: LoadCost?, vitals: NodeVitals?) -> NodeHeartbeat {
        let load = LoadReport(
            groups: [GroupLoad(group: GroupID(1), reads: 7, writes: 3, cost: cost)],
            shards: [
                ShardLoad(
                    shard: ShardID(2), epoch: Epoch(1), reads: 5, writes: 1, cost: cost?.share(500))
            ],
            vitals: vitals)
        return NodeHeartbeat(
            node: NodeID(1), incarnation: 1, sequence: 1, mapRevision: .none, loopDelay: .zero,
            disks: [], replicas: [], shards: [], load: load, silentFollowers: [])
    }

    private func encoded(_ heartbeat: NodeHeartbeat) -> Bytes {
        var writer = ByteWriter()
        heartbeat.encode(into: &writer)
        return writer.bytes
    }

    private func decoded(_ bytes: Bytes) throws -> NodeHeartbeat {
        try bytes.withUnsafeBytes {
            var reader = ByteReader($0)
            return try NodeHeartbeat(from: &reader)
        }
    }

    @Test func onlyWritesCostFollowersAnything() {
        #expect(LoadCost(reads: 9, writes: 0, bytesRead: 9_000, listed: 9).follower == 0)
        let cost = LoadCost(reads: 0, writes: 100, bytesWritten: 10_000)
        #expect(cost.follower > 0 && cost.leader > cost.follower)
    }

    @Test func arithmeticSaturates() {
        let most = LoadCost(
            reads: .max, writes: .max, bytesRead: .max, bytesWritten: .max, listed: .max)
        #expect(most == LoadCost(leader: .max, follower: .max))
        #expect(most + most == most && .zero - most == .zero && most.share(7, of: 3) == most)
    }

    @Test(
        arguments: [nil, LoadCost(leader: 900, follower: 40)],
        [nil, NodeVitals(cpu: 640, stalled: 12)])
    func costsAndVitalsAreAppendedToTheHeartbeat(cost: LoadCost?, vitals: NodeVitals?) throws {
        var sent = heartbeat(cost: cost, vitals: vitals)
        #expect(try decoded(encoded(sent)) == sent)
        #expect(encoded(sent).starts(with: encoded(heartbeat(cost: nil, vitals: nil))))
        sent.backup = BackupReport()
        #expect(try decoded(encoded(sent)) == sent)
    }

    @Test func transactionalTablesAreSentWithoutCostsOrVitals() throws {
        var sent = heartbeat(cost: nil, vitals: nil)
        sent.load?.transactionalTables = [TableID(3), TableID(9)]
        #expect(try decoded(encoded(sent)) == sent)
    }

    @Test func vitalsAreDecodedWithBounds() throws {
        let bytes = encoded(
            heartbeat(cost: nil, vitals: NodeVitals(window: Nanoseconds(.max), stalled: .max)))
        #expect(
            try decoded(bytes).load?.vitals == NodeVitals(window: .seconds(3_600), stalled: 1_000))
        #expect(throws: DatabaseError.self) { try decoded(Bytes(bytes.dropLast())) }
    }
}
