// The pub/sub budgets that users share. The user that exceeds its share bears the error.

import KVBase
import PubSubCore
import SecurityCore
import Testing

@testable import RouterCore

@Suite struct PubSubShareTests {
    private let host = TestHost()

    init() {
        let users = ["greedy", "shop"].map {
            User(
                name: $0, passwords: [Bytes("pw".utf8)],
                rules: [AccessRule(GlobPattern(Bytes("*".utf8)), [.read, .write])])
        }
        host.router.setSecurity(
            SecurityState(number: 1, mode: .accept, users: users), formerAuthorities: [])
    }

    private func connect(as user: String, subscribingTo channel: String? = nil) -> TestClient {
        let client = host.connect()
        #expect(host.exchange(client, "AUTH \(user) pw") == ["OK"])
        if let channel {
            #expect(host.exchange(client, "SUBSCRIBE \(channel)") == ["[subscribe \(channel) 1]"])
        }
        return client
    }

    @Test func patternsAreSharedAndSurviveAHandover() {
        let (shop, greedy) = (connect(as: "shop"), connect(as: "greedy"))
        let patterns = (0..<PubSubLimits.patternsMax).map { "s:\($0):*" }.joined(separator: " ")
        #expect(host.exchange(greedy, "PSUBSCRIBE \(patterns)").count == PubSubLimits.patternsMax)
        #expect(host.exchange(greedy, "PSUBSCRIBE more*") == ["-TRYAGAIN"])
        #expect(host.exchange(shop, "PSUBSCRIBE shop:*") == ["[psubscribe shop:* 1]"])
        // The new hub gets the subscriptions of `shop` first, which leaves `greedy` above its share.
        host.elect(2)
        #expect(host.exchange(connect(as: "shop"), "PUBSUB NUMPAT") == ["1025"])
        #expect(host.exchange(greedy, "PSUBSCRIBE more*") == ["-TRYAGAIN"])
        _ = host.exchange(greedy, "PUNSUBSCRIBE")
        #expect(host.exchange(greedy, "PSUBSCRIBE more*") == ["[psubscribe more* 1]"])
    }

    @Test func aFullQueueNeitherFailsNorDelaysAnotherUser() {
        let (greedy, shop) = (connect(as: "greedy"), connect(as: "shop"))
        _ = host.exchange(shop, "PUBLISH a 0")
        host.hubs.leader = nil
        let message = Bytes(repeating: 0, count: PubSubLimits.messageBytesMax)
        var results: [String] = []
        func publish(from client: TestClient, count: Int) {
            let connection = client.session!.connection
            for _ in 0..<count {
                host.router.publish(
                    Publication(channel: [], message: message, isSharded: false), from: connection,
                    isCommitted: false
                ) {
                    results.append(
                        "\(connection.userName) \((try? $0.get()) == nil ? "failed" : "done")")
                }
            }
        }
        publish(from: greedy, count: HubQueue.weightMax / message.count)
        publish(from: shop, count: 1)
        host.run()
        #expect(results == ["greedy failed"])
        host.hubs.leader = NodeID(1)
        host.wait(HubTiming.retryDelay)
        #expect(results.prefix(3).contains("shop done") && results.count == 65)
    }

    @Test func unreadOutputIsTakenFromTheUserWithTheMost() {
        let shop = connect(as: "shop", subscribingTo: "a")
        let greedy = (0..<27).map { _ in connect(as: "greedy", subscribingTo: "b") }
        (shop.isReadingReplies, shop.extraUnreadBytes) = (false, 30 << 20)
        for client in greedy {
            (client.isReadingReplies, client.extraUnreadBytes) = (false, 20 << 20)
        }
        host.wait(.milliseconds(200))
        #expect(!shop.isClosed && greedy.count(where: \.isClosed) == 3)
    }

    @Test func aSubscriberThatIsDroppedBeforeItsConfirmationIsClosed() {
        let (listener, publisher) = (connect(as: "greedy"), connect(as: "greedy"))
        #expect(host.exchange(publisher, "PUBLISH a 0") == ["0"])
        // Both requests wait, and then reach the hub in one batch.
        host.hubs.leader = nil
        #expect(host.exchange(listener, "SUBSCRIBE a").isEmpty)
        #expect(host.exchange(publisher, "PUBLISH a 1").isEmpty)
        (host.hubs.leader, host.hubs.backlog) = (NodeID(1), 2 * PubSubLimits.routerBacklogBytesMax)
        host.wait(HubTiming.retryDelay)
        #expect(publisher.takeReplies() == ["0"] && host.hubs.subscriptionCount == 0)
        #expect(listener.isClosed)
    }

    @Test func aBacklogAtTheHubClosesOnlyTheUserThatCausedIt() {
        let shop = connect(as: "shop", subscribingTo: "a")
        let greedy = connect(as: "greedy", subscribingTo: "b")
        let publisher = connect(as: "greedy")
        let message = Bytes(repeating: 0, count: 1 << 20)
        var counts: [Int?] = []
        for number in 0..<40 {
            host.hubs.backlog = min(number, 34) << 20
            host.router.publish(
                Publication(channel: Bytes("b".utf8), message: message, isSharded: false),
                from: publisher.session!.connection, isCommitted: false
            ) {
                counts.append(try? $0.get())
            }
            // The client reads every message, so only the hub can close it.
            _ = host.exchange(greedy)
        }
        #expect(counts == (0..<40).map { $0 <= 32 ? 1 : 0 })
        #expect(host.exchange(publisher, "PUBLISH a 1") == ["1"])
        #expect(greedy.isClosed && host.exchange(shop) == ["[message a 1]"])
    }
}
