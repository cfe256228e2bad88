// Which replica of a shard's former owner is asked.

import KVBase
import Testing

@testable import NodeRuntime

struct ShardCopiesTests {
    @Test func allQuestionsToASilentReplicaMoveTheTurnOnce() {
        var copies = ShardCopies()
        let later = Instant.origin + .seconds(1)
        for _ in 0..<3 { copies.passOverReplica(asked: .origin, now: later) }
        #expect(copies.turn == 1)
        copies.passOverReplica(asked: later, now: later + .seconds(1))
        #expect(copies.turn == 2)
    }
}
