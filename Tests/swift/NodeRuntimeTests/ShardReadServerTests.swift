// Which reads of a moving shard its former owner postpones.

import KVBase
import NodeCore
import Testing

@testable import NodeRuntime

@Suite struct ShardReadServerTests {
    /// Returns whether a read up to `end` is postponed if it arrives after the turn's time for such reads has run out.
    private func isPostponed(to end: Bytes?) throws -> Bool {
        let parts = try PartFixture()
        let server = ShardReadServer(parts.context, replicas: GroupReplicas())
        let shareEnd = parts.context.shares.shardReads.end(from: Instant.origin)
        let request = ShardReadRequest(
            source: GroupID(1), target: GroupID(2), shard: ShardID(1), epoch: Epoch(2), token: 1,
            from: [], to: end, bytesMax: ShardCopies.pageBytesMax)
        server.receive(
            ShardRead(
                request: request, requester: NodeID(2), receivedAt: shareEnd + .milliseconds(1)))
        return !server.waiting.isEmpty
    }

    @Test func aListWaitsForALaterTurnWithOrWithoutAnUpperKey() throws {
        #expect(try isPostponed(to: [9]))
        #expect(try isPostponed(to: nil))
    }
}
