// A token certifies that a key has stayed missing, and is invalid whenever that is unknown.

import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct AbsenceWatchesTests {
    private var watches = AbsenceWatches()
    private var owned = OwnedShard(
        shard: Shard(
            id: ShardID(1), table: TableID(1), range: .all, group: GroupID(1), epoch: Epoch(1),
            state: .active), partitioning: .range)

    private mutating func watch(nonce: UInt64) -> Sequencer {
        watches.track(0, in: owned)
        return watches.token(for: 0, nonce: nonce)
    }

    private func isValid(_ token: Sequencer, applied: UInt64 = 0) -> Bool {
        watches.isValid(token, for: 0, in: owned) { $0.rawValue > applied }
    }

    @Test mutating func onlyCreatingTheKeyInvalidatesItsTokens() {
        let (first, second) = (watch(nonce: 1), watch(nonce: 2))
        watches.didCreate(7)
        #expect(isValid(first) && isValid(second))
        watches.didCreate(0)
        let third = watch(nonce: 3)
        #expect(!isValid(first) && !isValid(second) && isValid(third))
    }

    @Test mutating func aWriteQueuedBehindTheReadCountsUntilItIsApplied() {
        watches.track(0, in: owned)
        watches.didQueueWrite(0, at: LogIndex(5))
        let token = watch(nonce: 1)
        #expect(!isValid(token, applied: 4) && isValid(token, applied: 5))
    }

    @Test mutating func aShardThatReturnsInvalidatesTokens() {
        let old = watch(nonce: 1)
        owned.lowestEpoch = Epoch(3)
        #expect(!isValid(old))
        let new = watch(nonce: 2)
        #expect(!isValid(old) && isValid(new))
    }

    @Test mutating func anotherUserEvictsOnlyItsOwnWatches() {
        let token = watch(nonce: 1)
        for key in 1...UInt64(2 * AbsenceWatches.capacity + 10) {
            watches.track(key, in: owned, for: UserTag(position: 1))
        }
        #expect(isValid(token))
    }

    @Test mutating func evictionInvalidatesTokens() {
        let (token, capacity) = (watch(nonce: 1), UInt64(AbsenceWatches.capacity))
        for key in 1...capacity { watches.track(key, in: owned) }
        #expect(isValid(token))
        for key in 1...capacity { watches.track(capacity + key, in: owned) }
        let untracked = watches.token(for: 0, nonce: 2)
        #expect(!isValid(token) && !isValid(untracked))
    }
}
