// The users' shares of the operations that wait for a former owner.

import KVBase
import NodeCore
import ShardCore
import Testing

@testable import NodeRuntime

@Suite struct PendingFetchesTests {
    @Test func onlyTheUserThatFilledTheQueueIsRefused() {
        let first = Waiter(slot: 0, generation: 0, token: 1, user: UserTag(position: 1))
        let second = Waiter(slot: 0, generation: 0, token: 2, user: UserTag(position: 2))
        var fetches = PendingFetches()
        fetches.insert(
            PendingFetches.Fetch(
                shard: ShardID(1), epoch: Epoch(1), routedKey: [1], token: 7, asked: .origin,
                deadline: .origin, operations: [([], first)]))
        for _ in 1..<ShardCopies.waitingOperationsMax { fetches.append([], first, to: 7) }
        #expect(!fetches.hasRoom(for: first.user) && fetches.hasRoom(for: second.user))

        fetches.append([], second, to: 7)
        fetches.remove(7)
        #expect(fetches.isEmpty && fetches.hasRoom(for: first.user))
    }
}
