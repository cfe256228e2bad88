// What a router does with its clients when the hub changes.

import KVBase
import PubSubCore
import ShardCore
import Testing

@testable import RouterCore

extension TestHost {
    /// Makes `node` the hub in the second term.
    func elect(_ node: UInt32) {
        hubs.leader = NodeID(node)
        router.observe(GroupLeader(group: GroupID(1), term: Term(2), node: NodeID(node)))
        run()
    }
}

@Suite struct HubHandoverTests {
    private let host = TestHost()
    private var deadline: Nanoseconds { host.router.settings.tuning.requestDeadline }

    private func subscriber(to channel: String = "a", at host: TestHost) -> TestClient {
        let client = host.connect()
        #expect(host.exchange(client, "SUBSCRIBE \(channel)") == ["[subscribe \(channel) 1]"])
        return client
    }

    @Test(arguments: [1, 2] as [UInt32])
    func aNewTermKeepsSubscribers(node: UInt32) {
        let (listener, publisher) = (subscriber(at: host), host.connect())
        _ = host.exchange(listener, "PSUBSCRIBE a*", "SSUBSCRIBE a")
        host.hubs.leader = nil
        _ = host.exchange(publisher, "PUBLISH a 1", "SPUBLISH a 2")
        host.elect(node)
        #expect(publisher.takeReplies() == ["2", "1"] && host.hubs.subscriptionCount == 3)
        #expect(listener.takeReplies() == ["[message a 1]", "[pmessage a* a 1]", "[smessage a 2]"])
    }

    @Test func aClientThatLeavesDuringTheChangeIsNotRestored() {
        let listener = subscriber(at: host)
        host.isHolding = true
        host.elect(2)
        // The seal arrives, then the new tenure, and then the router sends its subscriptions.
        for _ in 0..<2 {
            host.hubs.deliver(to: host.router)
            host.run()
        }
        #expect(host.hubs.subscriptionCount == 1)
        listener.close()
        host.run()
        host.isHolding = false
        #expect(host.exchange(host.connect(), "PUBLISH a 1") == ["0"])
    }

    @Test func aBrokenConnectionClosesOnlyThoseWhoMissedAMessage() {
        let other = TestHost(seed: 2, hubs: host.hubs)
        let (missing, quiet) = (subscriber(at: host), subscriber(to: "b", at: host))
        let publisher = other.connect()
        // A new router waits until the others know of it.
        #expect(other.exchange(publisher, "PUBLISH c 0").isEmpty)
        host.run()
        other.wait(HubTiming.retryDelay)
        host.hubs.disconnect(host.router, from: NodeID(1))
        #expect(other.exchange(publisher, "PUBLISH a 1") == ["0", "0"])
        host.router.nodeDidOpen(NodeID(1))
        host.run()
        #expect(other.exchange(publisher, "PUBLISH b 2") == ["1"])
        #expect(missing.isClosed && host.exchange(quiet) == ["[message b 2]"])
    }

    /// The message is lost on the broken connection, or the hub crashes before the router learns of it.
    @Test(arguments: [false, true])
    func aMessageThatTheHubCannotNameClosesTheSubscriber(crashes: Bool) {
        let other = TestHost(seed: 2, hubs: host.hubs)
        let (listener, publisher) = (subscriber(at: host), other.connect())
        _ = other.exchange(publisher, "PUBLISH c 0")
        host.run()
        other.wait(HubTiming.retryDelay)
        if crashes { host.hubs.disconnect(host.router, from: NodeID(1)) }
        #expect(other.exchange(publisher, "PUBLISH a 1") == ["0", crashes ? "0" : "1"])
        host.hubs.disconnect((crashes ? other : host).router, from: NodeID(1))
        if crashes {
            for router in [other, host] { router.elect(2) }
        } else {
            host.router.nodeDidOpen(NodeID(1))
        }
        host.run()
        #expect(listener.isClosed && listener.takeReplies().isEmpty)
    }

    @Test(arguments: [false, true])
    func aCrashClosesSubscribersIfAScriptsMessageIsInDoubt(isFromScript: Bool) {
        let (listener, publisher) = (subscriber(at: host), host.connect())
        (host.isHolding, host.hubs.leader) = (true, nil)
        host.router.publish(
            Publication(channel: Bytes("a".utf8), message: [], isSharded: false),
            from: publisher.session!.connection, isCommitted: isFromScript)
        host.run()
        host.hubs.disconnect(host.router, from: NodeID(1))
        host.isHolding = false
        host.elect(2)
        #expect(listener.isClosed == isFromScript)
    }

    @Test func anUnsubscriptionThatTimesOutAfterItWasSentClosesTheSubscriber() {
        let (listener, other) = (subscriber(at: host), subscriber(to: "b", at: host))
        host.isHolding = true
        #expect(host.exchange(listener, "UNSUBSCRIBE a").isEmpty)
        #expect(host.hubs.subscriptionCount == 1)
        host.wait(deadline + .milliseconds(20))
        host.isHolding = false
        host.run()
        #expect(listener.isClosed && !other.isClosed)
    }

    @Test(arguments: [false, true])
    func subscribersWaitOnlySoLongForAHub(isConnected: Bool) {
        let listener = subscriber(at: host)
        host.hubs.leader = nil
        if !isConnected { host.hubs.disconnect(host.router, from: NodeID(1)) }
        host.wait(deadline - .seconds(1))
        #expect(!listener.isClosed)
        host.wait(HubTiming.lease + .seconds(1))
        #expect(listener.isClosed)
    }
}
