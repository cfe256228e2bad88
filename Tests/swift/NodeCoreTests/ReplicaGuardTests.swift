// When a replica must not answer from its own records.

import KVBase
import NodeCore
import ShardCore
import Testing

struct ReplicaGuardTests {
    @Test func aConversionMayBePendingUntilTheShardHasRecords() {
        var pending = PendingConversions()
        func mayInclude(_ isConverted: Bool?, _ formatVersion: FormatVersion = .sixth) -> Bool {
            pending.mayInclude(
                ShardID(1), range: .all, isConvertedHash: isConverted, formatVersion: formatVersion)
        }
        #expect(mayInclude(true) && mayInclude(nil) && mayInclude(false, .fifth))
        #expect(!mayInclude(false))
        pending.didFindRecords(in: ShardID(1), shardCount: 1)
        #expect(!mayInclude(true))
    }
}
