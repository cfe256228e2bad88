// Pub/sub while the hub is missing or fails.

import KVBase
import PubSubCore
import Testing

@testable import RouterCore

@Suite struct HubLinkTests {
    private let host = TestHost()
    private var deadline: Nanoseconds { host.router.settings.tuning.requestDeadline }

    private func subscriber() -> TestClient {
        let client = host.connect()
        #expect(host.exchange(client, "SUBSCRIBE a") == ["[subscribe a 1]"])
        return client
    }

    @Test func theFirstRequestCreatesTheTable() {
        let host = TestHost(hasKeys: false)
        #expect(host.exchange(host.connect(), "SUBSCRIBE a") == ["[subscribe a 1]"])
        #expect(host.tableRequests.count == 1)
    }

    @Test func aLapseOfTheLeaseOnlyDelays() {
        let (listener, publisher) = (subscriber(), host.connect())
        host.hubs.leader = nil
        #expect(host.exchange(publisher, "PUBLISH a 1").isEmpty)
        host.hubs.leader = NodeID(1)
        #expect(host.exchange(publisher, "PUBLISH a 2").isEmpty)
        #expect(host.router.nextWake == host.now + HubTiming.retryDelay)
        host.wait(HubTiming.retryDelay)
        #expect(publisher.takeReplies() == ["1", "1"])
        #expect(listener.takeReplies() == ["[message a 1]", "[message a 2]"])
    }

    @Test func aPublicationThatAStoppingHubLeftIsSentAgain() {
        let publisher = host.connect()
        #expect(host.exchange(publisher, "PUBLISH a 0") == ["0"])
        (host.isHolding, host.hubs.leader) = (true, nil)
        _ = host.exchange(publisher, "PUBLISH a 1")
        host.router.nodeDidClose(NodeID(1), wasRefused: false, hasFinished: true)
        host.hubs.disconnect(host.router, from: NodeID(1))
        host.isHolding = false
        host.elect(2)
        host.wait(HubTiming.lease + .seconds(1))
        #expect(publisher.takeReplies() == ["0"])
    }

    @Test func aLostConnectionTimesRequestsOut() {
        let client = host.connect()
        #expect(host.exchange(client, "PUBLISH a 0") == ["0"])
        host.hubs.disconnect(host.router, from: NodeID(1))
        #expect(host.exchange(client, "PUBLISH a 1", "SUBSCRIBE a", "PING").isEmpty)
        host.wait(deadline)
        #expect(client.takeReplies() == ["-UNAVAILABLE", "-UNAVAILABLE", "PONG"])
        host.router.nodeDidOpen(NodeID(1))
        client.send(["SUBSCRIBE a"])
        host.wait(HubTiming.lease + .seconds(1))
        #expect(client.takeReplies() == ["[subscribe a 1]"])
    }

    @Test func aPublicationToASilentHubHasAnUnknownOutcome() {
        let publisher = host.connect()
        #expect(host.exchange(publisher, "PUBLISH a 0") == ["0"])
        host.isHolding = true
        _ = host.exchange(publisher, "PUBLISH a 1")
        host.wait(deadline)
        #expect(publisher.takeReplies() == ["-UNKNOWN"])
    }

    @Test func aRouterThatIsCutOffClosesItsSubscribers() {
        let listener = subscriber()
        host.hubs.backlog = 2 * PubSubLimits.routerBacklogBytesMax
        #expect(host.exchange(host.connect(), "PUBLISH a 1") == ["0"])
        #expect(listener.isClosed && listener.takeReplies().isEmpty)
    }

    @Test func theQueueIsBounded() {
        host.hubs.leader = nil
        let message = Bytes(repeating: 0, count: PubSubLimits.messageBytesMax)
        let connection = host.connect().session!.connection
        var codes: [ErrorCode] = []
        for _ in 0..<HubQueue.weightMax / message.count {
            host.router.publish(
                Publication(channel: [], message: message, isSharded: false), from: connection,
                isCommitted: false
            ) {
                if case .failure(let error) = $0 { codes.append(error.code) }
            }
        }
        host.run()
        #expect(codes == [.overloaded])
    }
}
