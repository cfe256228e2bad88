import SecurityCore
import ShardCore
import Testing

@testable import NodeCore
@testable import RouterCore

/// A node stops reading a connection whose unread requests reach its limit, so the router's limits must come first.
@Suite struct NodeQueueLimitTests {
    @Test func aNodeQueuesWhatARouterAdmitsForRaftGroupsAndQuorumTablesTogether() {
        let admitted = FairShares<UserKey>.capacity(for: RouterTuning().nodePendingBytesMax)
        // The router does not count the token that precedes each operation on a Raft group.
        let tokenBytes = admitted / ClientOperation.headerByteCount * MemoryLayout<UInt32>.size
        let sent = 2 * admitted + tokenBytes
        #expect(sent <= UnreadFrames.bytesMax)
    }
}
