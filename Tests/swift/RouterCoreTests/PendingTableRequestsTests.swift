import ShardCore
import Testing

@testable import RouterCore

@Suite struct PendingTableRequestsTests {
    @Test func aLookupOfAnUnknownTableCountsForItsUser() {
        let host = TestHost(hasKeys: false)
        #expect(host.exchange(host.connect(), "HGET missing field") == ["nil"])
        #expect(host.tableRequests == [.confirmMap])
        #expect(host.tableRequestUsers == ["default"])
    }

    @Test func aUserAtTheLimitLeavesRoomForOthersAndTheRouter() {
        var requests = PendingTableRequests<Int>(limit: 100)
        let accepted = (0..<200).compactMap { requests.add($0, for: "greedy") }
        #expect(accepted.count == 100)
        #expect(requests.add(0, for: "other") != nil)
        #expect(requests.add(0, for: nil) != nil)
        #expect(requests.add(0, for: "greedy") == nil)
    }

    @Test func aRemovedRequestReturnsItsShareOnce() throws {
        var requests = PendingTableRequests<Int>(limit: 2)
        let ids = (0..<3).compactMap { requests.add($0, for: "user") }
        try #require(ids.count == 2)
        requests.remove(ids[0])
        requests.remove(ids[0])
        requests.update(ids[0]) { $0 = 7 }
        requests.update(ids[1]) { $0 = 8 }
        #expect(requests.ids.map { requests[$0] } == [8])
        #expect(requests.add(3, for: "user") != nil)
        #expect(requests.add(4, for: "user") == nil)
    }
}
