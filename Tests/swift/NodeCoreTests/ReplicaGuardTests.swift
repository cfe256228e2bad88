// When a replica must not answer from its own records.

import KVBase
import NodeCore
import ShardCore
import Testing

struct ReplicaGuardTests {
    @Test(arguments: [9, 10, 11] as [UInt64])
    func onlyTheFirstAdmissionCanRevealARollback(remembered: UInt64) {
        var check = RollbackCheck()
        check.didRecover(ReplicaID(1), logEnd: LogIndex(10))
        #expect(check.isPending(ReplicaID(1)))
        let first = check.isRolledBack(ReplicaID(1), remembered: LogIndex(remembered))
        let second = check.isRolledBack(ReplicaID(1), remembered: LogIndex(20))
        #expect(first == (remembered == 11) && !second && !check.isPending(ReplicaID(1)))
    }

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
