// The pub/sub commands, on two routers that share a hub.

import KVBase
import PubSubCore
import SecurityCore
import Testing

@testable import RouterCore

@Suite struct PubSubTests {
    private let first: TestHost
    private let second: TestHost

    init() {
        first = TestHost()
        second = TestHost(seed: 2, hubs: first.hubs)
    }

    /// Has the hub admit both routers. The second must wait until the first knows of it.
    private func joinBoth() {
        #expect(first.exchange(first.connect(), "PUBSUB NUMPAT") == ["0"])
        let client = second.connect()
        client.send(["PUBSUB NUMPAT"])
        second.run()
        for host in [first, second] { host.wait(HubTiming.retryDelay) }
        #expect(client.takeReplies() == ["0"])
    }

    @Test func messagesReachSubscribersAtEveryRouter() {
        joinBoth()
        let (near, far, publisher) = (first.connect(), second.connect(), first.connect())
        #expect(
            first.exchange(near, "SUBSCRIBE a b a")
                == ["[subscribe a 1]", "[subscribe b 2]", "[subscribe a 2]"])
        #expect(
            second.exchange(far, "SELECT 3", "SUBSCRIBE a", "PSUBSCRIBE a*", "SSUBSCRIBE a")
                == ["OK", "[subscribe a 1]", "[psubscribe a* 2]", "[ssubscribe a 1]"])
        #expect(
            first.exchange(publisher, "PUBLISH a 1", "PUBLISH ab 2", "SPUBLISH a 3", "PUBLISH c 4")
                == ["3", "1", "1", "0"])
        #expect(first.exchange(near) == ["[message a 1]"])
        #expect(
            second.exchange(far)
                == ["[message a 1]", "[pmessage a* a 1]", "[pmessage a* ab 2]", "[smessage a 3]"])
        #expect(
            first.exchange(
                publisher, "PUBSUB CHANNELS", "PUBSUB CHANNELS b*", "PUBSUB NUMSUB a b c",
                "PUBSUB NUMSUB", "PUBSUB NUMPAT", "PUBSUB SHARDCHANNELS", "PUBSUB SHARDNUMSUB a b")
                == ["[a b]", "[b]", "[a 2 b 1 c 0]", "[]", "1", "[a]", "[a 1 b 0]"])
    }

    @Test func version2RestrictsASubscribedConnection() {
        #expect(
            first.exchange(
                first.connect(), "UNSUBSCRIBE", "SUBSCRIBE b a", "GET k", "MULTI", "PING", "PING x",
                "PUNSUBSCRIBE", "UNSUBSCRIBE c", "UNSUBSCRIBE", "PING", "PUBLISH a 1")
                == [
                    "[unsubscribe nil 0]", "[subscribe b 1]", "[subscribe a 2]", "-ERR", "-ERR",
                    "[pong ]", "[pong x]", "[punsubscribe nil 2]", "[unsubscribe c 2]",
                    "[unsubscribe a 1]", "[unsubscribe b 0]", "PONG", "0",
                ])
    }

    @Test func resetAndClosingEndSubscriptions() {
        let client = first.connect()
        #expect(
            first.exchange(client, "SUBSCRIBE a", "RESET", "PUBLISH a 1", "PSUBSCRIBE *", "QUIT")
                == ["[subscribe a 1]", "RESET", "0", "[psubscribe * 1]", "OK"])
        #expect(client.isClosed && first.hubs.subscriptionCount == 0)
    }

    @Test func theNextClientDoesNotInheritAnUnconfirmedSubscription() {
        joinBoth()
        let gone = first.connect()
        first.isHolding = true
        _ = first.exchange(gone, "SUBSCRIBE a")
        gone.close()
        first.run()
        first.isHolding = false
        #expect(first.exchange(first.connect(), "PUBLISH a 1", "PING") == ["0", "PONG"])
    }

    @Test func version3MixesPushesAndReplies() {
        let client = first.connect()
        _ = first.exchange(client, "HELLO 3")
        #expect(
            first.exchange(client, "SUBSCRIBE a", "SET k v", "PUBLISH a 1", "PING", "GET k")
                == [">[subscribe a 1]", "OK", ">[message a 1]", "1", "PONG", "v"])
        #expect(
            first.exchange(client, "CLIENT REPLY OFF", "PUBLISH a 2", "CLIENT REPLY ON")
                == [">[message a 2]", "OK"])
    }

    @Test func aPushWaitsForARunningTransaction() {
        joinBoth()
        let client = first.connect()
        _ = first.exchange(client, "HELLO 3", "SUBSCRIBE a", "MULTI", "INCR k", "INCR k")
        first.isHolding = true
        _ = first.exchange(client, "EXEC")
        _ = second.exchange(second.connect(), "PUBLISH a 1")
        first.hubs.deliver(to: first.router)
        #expect(first.exchange(client).isEmpty)
        first.isHolding = false
        #expect(first.exchange(client) == ["[1 2]", ">[message a 1]"])
    }

    @Test func publicationsWaitForEarlierCommandsButNotForEachOther() {
        let client = first.connect()
        first.isHolding = true
        _ = first.exchange(client, "SET k v", "PUBLISH a 1", "SPUBLISH a 2", "PUBLISH a 3")
        #expect(first.hubs.batches.isEmpty)
        first.isHolding = false
        #expect(first.exchange(client) == ["OK", "0", "0", "0"])
        #expect(first.hubs.batches.map(\.requests.count) == [3])
    }

    @Test func aLongPipelineKeepsItsOrder() {
        joinBoth()
        let (subscriber, publisher) = (second.connect(), first.connect())
        _ = second.exchange(subscriber, "SUBSCRIBE a")
        let texts = (0..<1_500).map { "\($0)" + String(repeating: "x", count: $0 % 7 * 500) }
        publisher.send(texts.map { "PUBLISH a \($0)" })
        #expect(first.exchange(publisher) == texts.map { _ in "1" })
        #expect(second.exchange(subscriber) == texts.map { "[message a \($0)]" })
    }

    @Test func transactionsQueuePublicationsAndRefuseSubscriptions() {
        #expect(
            first.exchange(first.connect(), "MULTI", "PUBLISH a 1", "SUBSCRIBE a", "EXEC")
                == ["OK", "QUEUED", "-ERR", "-EXECABORT"])
    }

    @Test func theRouterNeverCallsBackAtOnce() {
        let client = first.connect()
        var results: [Result<Int, DatabaseError>] = []
        for size in [PubSubLimits.nameBytesMax + 1, 1] {
            first.router.publish(
                Publication(
                    channel: Bytes(repeating: 0, count: size), message: [], isSharded: false),
                from: client.session!.connection, isCommitted: false
            ) {
                results.append($0)
            }
        }
        #expect(results.isEmpty && !first.router.hub.isIdle)
        client.close()
        first.run()
        #expect(results.map { try? $0.get() } == [nil, 0] && first.router.isIdle)
    }

    @Test func channelsAreCheckedLikeKeys() {
        joinBoth()
        let rules = [
            AccessRule(GlobPattern(Bytes("in:*".utf8)), .read),
            AccessRule(GlobPattern(Bytes("out:*".utf8)), .write),
        ]
        let user = User(name: "app", passwords: [Bytes("pw".utf8)], rules: rules)
        first.router.setSecurity(
            SecurityState(number: 1, mode: .accept, users: [user]), formerAuthorities: [])
        _ = second.exchange(second.connect(), "SUBSCRIBE in:a secret")
        let client = first.connect()
        #expect(
            first.exchange(
                client, "AUTH app pw", "PUBLISH in:a 1", "PUBLISH out:a 1", "SUBSCRIBE in:a out:a",
                "PUBSUB CHANNELS", "PUBSUB NUMSUB secret", "PSUBSCRIBE *")
                == ["OK", "-NOPERM", "0", "-NOPERM", "[in:a]", "-NOPERM", "[psubscribe * 1]"])
        _ = second.exchange(second.connect(), "PUBLISH secret 1", "PUBLISH in:a 2")
        #expect(first.exchange(client) == ["[pmessage * in:a 2]"])
    }

    @Test func aSlowSubscriberIsDisconnected() {
        let (slow, prompt) = (first.connect(), first.connect())
        for client in [slow, prompt] { _ = first.exchange(client, "SUBSCRIBE a") }
        (slow.isReadingReplies, slow.extraUnreadBytes) = (false, Subscribers.unreadBytesMax)
        #expect(first.exchange(first.connect(), "PUBLISH a 1") == ["2"])
        #expect(slow.isClosed && first.exchange(prompt) == ["[message a 1]"])
        #expect(first.hubs.subscriptionCount == 1)
    }

    @Test func subscribersStayWhileIdleAndCloseAtShutdown() {
        joinBoth()
        let (idle, slow) = (first.connect(), first.connect())
        _ = first.exchange(idle, "SUBSCRIBE a")
        _ = first.exchange(slow, "SUBSCRIBE b")
        slow.isReadingReplies = false
        _ = second.exchange(second.connect(), "PUBLISH b 1")
        first.wait(.seconds(60), step: .seconds(1))
        #expect(!idle.isClosed && !slow.isClosed)
        first.router.shutdown = .draining
        first.run()
        #expect(idle.isClosed && slow.isClosed && first.router.isIdle)
    }

    @Test func clientListShowsSubscribers() {
        _ = first.exchange(first.connect(), "SUBSCRIBE a b", "PSUBSCRIBE c")
        let list = first.exchange(first.connect(), "CLIENT LIST TYPE pubsub")[0]
        let fields = list.split(separator: " ")
        #expect(list.split(separator: "\n").count == 1)
        #expect(["flags=P", "sub=2", "psub=1", "ssub=0"].allSatisfy(fields.contains))
    }
}
