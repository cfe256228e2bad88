// Subscribers at every router are closed if a message of a committed write may be lost.

import KVBase
import PubSubCore
import RedisCommands
import Testing

@testable import RouterCore

@Suite struct LossReportTests {
    private let host = TestHost(formatVersion: .lossReports)
    private let other: TestHost
    private let listeners: [TestClient]

    init() {
        let other = TestHost(seed: 2, hubs: host.hubs, formatVersion: .lossReports)
        self.other = other
        listeners = ["SUBSCRIBE a", "PSUBSCRIBE a*", "SSUBSCRIBE a", "SUBSCRIBE b"].map {
            let client = other.connect()
            _ = other.exchange(client, $0)
            return client
        }
        _ = host.exchange(host.connect(), "PUBLISH c 0")
        settle()
    }

    private func settle() {
        for _ in 0..<3 { for router in [other, host] { router.wait(HubTiming.retryDelay) } }
    }

    private func message(to channel: String, byteCount: Int = 0) -> Publication {
        Publication(
            channel: Bytes(channel.utf8), message: Bytes(repeating: 0, count: byteCount),
            isSharded: false)
    }

    @Test(arguments: [false, true]) func aFullQueueClosesTheReceivers(isCommitted: Bool) {
        let size = PubSubLimits.messageBytesMax
        let filler = message(to: "c", byteCount: size)
        for _ in 0..<HubQueue.weightMax / size {
            host.router.publish(filler, as: "", isCommitted: false)
        }
        host.router.publish(message(to: "a", byteCount: size), as: "", isCommitted: isCommitted)
        settle()
        #expect(listeners.map(\.isClosed) == [isCommitted, isCommitted, false, false])
    }

    @Test func aReportOutlastsAnOutageOfItsRouter() {
        host.hubs.disconnect(host.router, from: NodeID(1))
        host.router.publish(message(to: "b"), as: "", isCommitted: true)
        for _ in 0..<3 { host.wait(host.router.settings.tuning.requestDeadline) }
        #expect(!listeners[3].isClosed)
        host.router.nodeDidOpen(NodeID(1))
        settle()
        #expect(listeners.map(\.isClosed) == [false, false, false, true])
    }

    @Test(arguments: ["a", "c", nil]) func anAbsentRouterLearnsOfALoss(channel: String?) {
        host.hubs.disconnect(other.router, from: NodeID(1))
        host.router.hub.reportLoss(of: channel.map { message(to: $0) }, user: "")
        settle()
        other.router.nodeDidOpen(NodeID(1))
        settle()
        #expect(listeners[0].isClosed == (channel != "c"))
        #expect(listeners[3].isClosed == (channel == nil))
    }

    @Test(arguments: [ErrorCode.unknownOutcome, .refused])
    func aScriptWithAnUnknownOutcomeClosesEverySubscriber(error: ErrorCode) {
        CommitMessages(hasScript: true).programDidFail(error, of: "", host.router.hub)
        settle()
        #expect(listeners.allSatisfy { $0.isClosed == (error == .unknownOutcome) })
    }
}
