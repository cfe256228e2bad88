// Pub/sub while the hub is missing, changes or fails, at format version 6.

import KVBase
import PubSubCore
import Testing

@testable import RouterCore

@Suite struct HubLinkTests {
    private let host = TestHost(formatVersion: .sixth)
    private var deadline: Nanoseconds { host.router.settings.tuning.requestDeadline }

    private func subscriber() -> TestClient {
        let client = host.connect()
        #expect(host.exchange(client, "SUBSCRIBE a") == ["[subscribe a 1]"])
        return client
    }

    @Test func theFirstRequestCreatesTheTable() {
        let host = TestHost(hasKeys: false, formatVersion: .sixth)
        #expect(host.exchange(host.connect(), "SUBSCRIBE a") == ["[subscribe a 1]"])
        #expect(host.tableRequests.count == 1)
    }

    @Test func anOlderClusterIsSentNothing() {
        let host = TestHost(formatVersion: .fifth)
        #expect(
            host.exchange(host.connect(), "PUBLISH a 1", "SUBSCRIBE a", "PING")
                == ["-UNAVAILABLE", "-UNAVAILABLE", "PONG"])
        #expect(host.hubs.batches.isEmpty)
    }

    @Test func aLapseOfTheLeaseOnlyDelays() {
        let (listener, publisher) = (subscriber(), host.connect())
        host.hubs.leader = nil
        #expect(host.exchange(publisher, "PUBLISH a 1").isEmpty)
        host.hubs.leader = NodeID(1)
        #expect(host.exchange(publisher, "PUBLISH a 2").isEmpty)
        #expect(host.router.nextWake == host.now + TermBoundSession.retryDelay)
        host.wait(TermBoundSession.retryDelay)
        #expect(publisher.takeReplies() == ["1", "1"])
        #expect(listener.takeReplies() == ["[message a 1]", "[message a 2]"])
    }

    @Test(arguments: [1, 2] as [UInt32])
    func aNewTermClosesSubscribersAndWaitsForThem(node: UInt32) {
        let (old, publisher) = (subscriber(), host.connect())
        host.hubs.leader = nil
        _ = host.exchange(publisher, "PUBLISH a 1")
        host.elect(node)
        #expect(old.isClosed && host.hubs.subscriptionCount == 0)
        let new = subscriber()
        host.wait(TermBoundSession.resubscribeTime)
        #expect(publisher.takeReplies() == ["1"] && new.takeReplies() == ["[message a 1]"])
    }

    @Test(arguments: [false, true])
    func aBatchInFlightOutlivesItsHub(isAnswered: Bool) {
        let (publisher, joining) = (host.connect(), host.connect())
        host.isHolding = true
        publisher.send(["PUBLISH b 1"])
        _ = host.exchange(joining, "SUBSCRIBE a")
        _ = host.exchange(publisher, "PUBLISH a 2")
        if !isAnswered { host.hubs.disconnect(host.router, from: NodeID(1)) }
        host.elect(2)
        host.isHolding = false
        host.wait(TermBoundSession.resubscribeTime)
        #expect(publisher.takeReplies() == [isAnswered ? "0" : "-UNKNOWN", "1"])
        #expect(joining.takeReplies() == ["[subscribe a 1]", "[message a 2]"])
        #expect(host.hubs.subscriptionCount == 1)
    }

    @Test func aPublicationThatAStoppingHubLeftIsSentAgain() {
        let publisher = host.connect()
        (host.isHolding, host.hubs.leader) = (true, nil)
        _ = host.exchange(publisher, "PUBLISH a 1")
        host.router.nodeDidClose(NodeID(1), wasRefused: false, hasFinished: true)
        host.hubs.disconnect(host.router, from: NodeID(1))
        host.isHolding = false
        host.elect(2)
        host.wait(TermBoundSession.resubscribeTime)
        #expect(publisher.takeReplies() == ["0"])
    }

    @Test func aLostConnectionClosesSubscribersAndTimesRequestsOut() {
        let (listener, client) = (subscriber(), host.connect())
        host.hubs.disconnect(host.router, from: NodeID(1))
        #expect(host.exchange(client, "PUBLISH a 1", "SUBSCRIBE a", "PING").isEmpty)
        #expect(listener.isClosed)
        host.wait(deadline)
        #expect(client.takeReplies() == ["-UNAVAILABLE", "-UNAVAILABLE", "PONG"])
        host.router.nodeDidOpen(NodeID(1))
        #expect(host.exchange(client, "SUBSCRIBE a") == ["[subscribe a 1]"])
    }

    @Test func aSilentHubCountsAsLost() {
        let (listener, publisher) = (subscriber(), host.connect())
        host.isHolding = true
        _ = host.exchange(publisher, "PUBLISH a 1")
        host.wait(deadline)
        #expect(publisher.takeReplies() == ["-UNKNOWN"] && listener.isClosed)
        host.isHolding = false
        #expect(host.exchange(publisher, "PUBSUB NUMSUB a") == ["[a 0]"])
    }

    @Test func aRouterThatIsCutOffClosesItsSubscribers() {
        let listener = subscriber()
        host.hubs.backlog = PubSubLimits.routerBacklogBytesMax + 1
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
