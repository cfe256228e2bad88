// When a replica must not answer from its own records.

import KVBase
import NodeCore
import ShardCore
import Testing

struct ReplicaGuardTests {
    @Test func aConversionMayBePendingUntilTheShardHasRecords() {
        var pending = PendingConversions()
        func mayInclude(_ isConverted: Bool?) -> Bool {
            pending.mayInclude(ShardID(1), range: .all, isConvertedHash: isConverted)
        }
        #expect(mayInclude(true) && mayInclude(nil))
        #expect(!mayInclude(false))
        pending.didFindRecords(in: ShardID(1), shardCount: 1)
        #expect(!mayInclude(true))
    }
}
