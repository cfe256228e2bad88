// The production `Hub` on each of two nodes, for any number of routers.

import KVBase
import PubSubCore
import Testing

@testable import RouterCore

final class TestHubs {
    /// The node that serves as the hub; nil during an election.
    var leader: NodeID? = NodeID(1)
    /// What the hub takes for the unsent bytes of every router's connection.
    var backlog = 0
    /// The batches that had requests.
    private(set) var batches: [HubBatch] = []
    private var hubs = [Hub(seed: 1), Hub(seed: 2)]
    private var routers: [ObjectIdentifier] = []
    /// Encoded, by router.
    private var events: [[(node: NodeID, body: Bytes)]] = []

    var subscriptionCount: Int { hubs.reduce(0) { $0 + $1.subscriptionCount } }

    func attach(_ router: Router) {
        routers.append(ObjectIdentifier(router))
        events.append([])
    }

    private func number(of router: Router) -> Int {
        routers.lastIndex(of: ObjectIdentifier(router))!
    }

    func receive(_ input: HubInput, from router: Router, at node: NodeID) {
        let (sender, index) = (Hub.RouterID(number(of: router)), Int(node.rawValue) - 1)
        var output = Hub.Output()
        if case .memberBatch(_, let batch) = input, !batch.requests.isEmpty {
            batches.append(batch)
        }
        let (backlog, isLeader, now) = (backlog, node == leader, router.now)
        hubs[index].receive(
            input, from: sender, now: now,
            standing: {
                let since = $0.term.term == Term(1) ? nil : now
                return isLeader ? .serving(epoch: $0.epoch, soleSince: since) : .notLeader
            }, backlog: { _ in backlog }, into: &output)
        for (receiver, event) in output {
            var writer = ByteWriter()
            event.encode(into: &writer)
            events[Int(receiver)].append((node, writer.take()))
        }
    }

    /// Breaks the connection, and loses the events on it.
    func disconnect(_ router: Router, from node: NodeID) {
        hubs[Int(node.rawValue) - 1].remove(
            router: Hub.RouterID(number(of: router)), now: router.now)
        events[number(of: router)].removeAll { $0.node == node }
        router.nodeDidClose(node, wasRefused: false)
    }

    func hasEvents(for router: Router) -> Bool { !events[number(of: router)].isEmpty }

    func deliver(to router: Router) {
        for (node, body) in exchange(&events[number(of: router)], with: []) {
            do {
                try body.withUnsafeBytes { try router.receiveHubEvent(from: node, $0) }
            } catch {
                Issue.record(error)
            }
        }
    }
}
