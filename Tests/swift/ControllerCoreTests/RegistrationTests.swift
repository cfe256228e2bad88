// Who may join the cluster.

import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct RegistrationTests {
    typealias Bench = ControllerBench

    @Test func aNewNodeGetsAnIdentityThatIsStoredFirst() throws {
        let bench = try Bench()
        bench.holdsStores = true
        #expect(bench.register(1, Bench.registration("a")).admissions.isEmpty)
        let admission = try #require(bench.release().admissions.first)
        #expect(admission.node == NodeID(1))
        #expect(admission.cluster == 0xC1)
        #expect(admission.controllerTerm == Term(1))
    }

    @Test(arguments: [false, true])
    func newerMetadataHaltsOnlyAControllerThatHoldsItsTerm(isDeposed: Bool) throws {
        let bench = try Bench.threeNodes()
        if isDeposed { bench.store = try Bench(store: bench.store).store }
        var node = Bench.registration("node-1", node: NodeID(1), cluster: 0xC1)
        node.seenMetadata = MetadataVersion(term: Term(2), revision: Revision(1_000))
        let effects = bench.register(9, node)
        let halts = effects.contains { if case .halt = $0 { true } else { false } }
        #expect(halts != isDeposed && !bench.controller.isActive && effects.admissions.isEmpty)
    }

    @Test func aKnownNodeKeepsItsIdentityAndBringsItsNewAddress() throws {
        let bench = try Bench()
        bench.register(1, Bench.registration("a"))
        bench.step(.connectionClosed(ConnectionID(1)))
        var returning = Bench.registration(
            "a", node: NodeID(1), cluster: 0xC1, incarnation: 2, isSpare: true)
        returning.rpcAddress = "elsewhere:9"
        let effects = bench.register(2, returning)
        #expect(effects.admissions.map(\.node) == [NodeID(1)])
        let record = try #require(bench.store.durable.nodes.first)
        #expect(record.rpcAddress == "elsewhere:9")
        #expect(!record.isSpare, "the spare pool is left by operators, not by configuration")
        #expect(effects.published.contains(.node(record)))
    }

    @Test func strangersAreRefused() throws {
        let bench = try Bench()
        bench.register(1, Bench.registration("a"))
        func code(_ registration: NodeRegistration) -> ErrorCode? {
            let effects = bench.register(9, registration)
            #expect(effects.admissions.isEmpty)
            return effects.rejections.first?.code
        }
        // Another cluster, an unknown id, another name, a bad name.
        #expect(code(Bench.registration("b", node: NodeID(1), cluster: 0xC2)) == .refused)
        #expect(code(Bench.registration("b", node: NodeID(7), cluster: 0xC1)) == .fenced)
        #expect(code(Bench.registration("b", node: NodeID(1), cluster: 0xC1)) == .fenced)
        #expect(code(Bench.registration("a~1")) == .invalidRequest)
        #expect(code(Bench.registration("")) == .invalidRequest)
        let refused = bench.store.durable.decisions.filter { $0.event == .plain(.refused) }
        #expect(refused.map(\.nodes) == [[NodeID(1)], [NodeID(7)], [NodeID(1)], [], []])
        #expect(bench.store.durable.nodes.count == 1)
    }

    @Test func aRemovedNodeIsToldSoAndNotedOnce() throws {
        let bench = try Bench()
        bench.register(1, Bench.registration("a", incarnation: 5))
        bench.step(.connectionClosed(ConnectionID(1)))
        bench.pass(.seconds(30))
        bench.step(.operationRequest(RequestID(1), .removeNode("a")))
        #expect(bench.store.durable.nodes.isEmpty)
        for connection in 2...4 {
            let effects = bench.register(
                UInt64(connection),
                Bench.registration("a", node: NodeID(1), cluster: 0xC1, incarnation: 6))
            #expect(Golden.mismatch(effects.rejections.first?.message, "removed node") == nil)
        }
        let refused = bench.store.durable.decisions.filter { $0.event == .plain(.refused) }
        #expect(refused.count == 1)
    }

    @Test func whoComesIsNotedAndWhoOnlyReconnectsIsNot() throws {
        let bench = try Bench()
        func admitted() -> Int {
            bench.store.durable.decisions.count { $0.text.hasPrefix("admitted") }
        }
        bench.register(1, Bench.registration("a", incarnation: 5))
        #expect(admitted() == 1)
        let again = Bench.registration("a", node: NodeID(1), cluster: 0xC1, incarnation: 5)
        bench.step(.connectionClosed(ConnectionID(1)))
        bench.register(2, again)
        #expect(admitted() == 1)
        bench.step(.connectionClosed(ConnectionID(2)))
        bench.register(
            3, Bench.registration("a", node: NodeID(1), cluster: 0xC1, incarnation: 6))
        #expect(admitted() == 2)
    }

    @Test func aNameBelongsToTheLiveNode() throws {
        let bench = try Bench()
        bench.register(1, Bench.registration("a"))
        #expect(
            bench.register(2, Bench.registration("a", incarnation: 2)).rejections.first?.code
                == .refused)
        // A second process under the identity of a live one.
        #expect(
            bench.register(
                3, Bench.registration("a", node: NodeID(1), cluster: 0xC1, incarnation: 3)
            ).rejections.first?.code == .unavailable)
        bench.step(.connectionClosed(ConnectionID(1)))
        let effects = bench.register(4, Bench.registration("a", incarnation: 4))
        #expect(effects.admissions.map(\.node) == [NodeID(2)])
        #expect(bench.store.durable.nodes.map(\.name) == ["a~1", "a"])
        // The wiped node's old self does not come back while its successor runs.
        #expect(
            bench.register(
                5, Bench.registration("a", node: NodeID(1), cluster: 0xC1, incarnation: 1)
            ).rejections.first?.code == .fenced)
    }

    @Test func onlyTheLastFormerIdOfAWipedNodeStays() throws {
        let bench = try Bench()
        for (name, numbers) in [("ab", UInt64(1)...2), ("a", 3...7)] {
            for number in numbers {
                bench.register(number, Bench.registration(name, incarnation: number))
                bench.step(.connectionClosed(ConnectionID(number)))
            }
        }
        #expect(bench.store.durable.nodes.map(\.name) == ["ab~1", "ab", "a~6", "a"])
        let back = Bench.registration("a", node: NodeID(3), cluster: 0xC1, incarnation: 9)
        #expect(bench.register(9, back).rejections.first?.code == .fenced)
        // Restored metadata takes nodes that it does not know.
        var restore = MetadataTransaction()
        restore.put(StoreKey.restored) {
            $0.write(NodeID(8))
            $0.write(UInt64(0))
        }
        _ = try bench.store.commit(restore).get()
        #expect(try Bench(store: bench.store).register(1, back).rejections.first?.code == .fenced)
    }

    private func register(
        _ bench: Bench, _ connection: UInt64, _ name: String, at address: String,
        from machine: String, host: String?, node: NodeID = .none, incarnation: UInt64 = 1
    ) -> [ControllerEffect] {
        var registration = Bench.registration(
            name, node: node, cluster: node == .none ? 0 : 0xC1, incarnation: incarnation)
        registration.rpcAddress = address
        registration.adminAddress = "[::]:7401"
        registration.origin = .init(machine: machine, host: host)
        return bench.register(connection, registration)
    }

    @Test func othersAreToldWhereTheNodeIsSeen() throws {
        let bench = try Bench()
        func addresses() -> [String] { bench.store.durable.nodes.map(\.rpcAddress) }
        // On the controller's own machine, before anybody came from another one.
        _ = register(bench, 1, "a", at: "0.0.0.0:7400", from: "", host: nil)
        _ = register(bench, 2, "b", at: "[::]:7400", from: "10.0.0.2", host: "10.0.0.2")
        _ = register(bench, 3, "c", at: "c.example:7400", from: "10.0.0.3", host: "10.0.0.3")
        #expect(addresses() == ["127.0.0.1:7400", "10.0.0.2:7400", "c.example:7400"])
        #expect(bench.store.durable.nodes[1].adminAddress == "10.0.0.2:7401")
        // The shell registers it anew when it has learned its own address.
        _ = register(bench, 1, "a", at: "0.0.0.0:7400", from: "", host: "10.0.0.1", node: NodeID(1))
        #expect(addresses()[0] == "10.0.0.1:7400")
        // A controller that has just begun does not know it yet: what was found out stands.
        bench.step(.connectionClosed(ConnectionID(1)))
        _ = register(
            bench, 4, "a", at: "0.0.0.0:7400", from: "", host: nil, node: NodeID(1), incarnation: 2)
        #expect(addresses()[0] == "10.0.0.1:7400")
    }

    @Test func whomOthersCannotReachIsRefused() throws {
        let bench = try Bench()
        let alone = register(
            bench, 1, "a", at: "127.0.0.1:7400", from: "10.0.0.1", host: "10.0.0.1")
        #expect(refusal(alone) == nil, "all that there is may be on one machine")
        let neighbour = register(
            bench, 2, "b", at: "127.0.0.1:7410", from: "10.0.0.1", host: "10.0.0.1")
        #expect(refusal(neighbour) == nil)
        let stranger = register(
            bench, 3, "c", at: "127.0.0.1:7400", from: "10.0.0.3", host: "10.0.0.3")
        #expect(Golden.mismatch(refusal(stranger), "loopback address") == nil)
        // One that was reached keeps its address rather than changing it for such a one.
        _ = register(bench, 3, "c", at: "10.0.0.3:7400", from: "10.0.0.3", host: "10.0.0.3")
        bench.step(.connectionClosed(ConnectionID(3)))
        let returning = register(
            bench, 4, "c", at: "127.0.0.1:7400", from: "10.0.0.3", host: "10.0.0.3",
            node: NodeID(3), incarnation: 2)
        #expect(refusal(returning) != nil)
        #expect(bench.store.durable.nodes[2].rpcAddress == "10.0.0.3:7400")
        // And one that always was there comes back.
        bench.step(.connectionClosed(ConnectionID(1)))
        let old = register(
            bench, 5, "a", at: "127.0.0.1:7400", from: "10.0.0.1", host: "10.0.0.1",
            node: NodeID(1), incarnation: 2)
        #expect(refusal(old) == nil)
    }

    private func refusal(_ effects: [ControllerEffect]) -> String? {
        effects.rejections.first?.message
    }

    @Test func aNodeIsNotPlacedInAFamilyInWhichItDoesNotListen() throws {
        let bench = try Bench()
        let narrow = register(bench, 1, "a", at: "0.0.0.0:7400", from: "fd00::2", host: "fd00::2")
        #expect(refusal(narrow)?.contains("listen.rpc = :7400") == true)
        let wide = register(bench, 2, "a", at: "[::]:7400", from: "fd00::2", host: "fd00::2")
        #expect(refusal(wide) == nil)
        #expect(bench.store.durable.nodes.map(\.rpcAddress) == ["[fd00::2]:7400"])
    }

    @Test func whoIsHeardAndNotReachedIsTold() throws {
        let bench = try Bench()
        for (connection, name) in [(1, "a"), (2, "b")] as [(UInt64, String)] {
            bench.register(connection, Bench.registration(name))
        }
        for second in 0..<5 {
            #expect(bench.controller.records.unreachedNodes(now: bench.now).isEmpty == (second < 4))
            bench.step(.unreachable(ConnectionID(2), node: NodeID(1)))
            bench.beat(1, node: 1)
            bench.pass(.seconds(1))
        }
        let found = bench.controller.records.unreachedNodes(now: bench.now)
        #expect(found.map(\.node.name) == ["a"])
        #expect(found.map(\.by) == ["b"])
        bench.pass(.seconds(5))
        #expect(
            bench.controller.records.unreachedNodes(now: bench.now).isEmpty,
            "nobody says so any more")
    }

    @Test func onlyPersistentReportersOfAnUnreachableNodeAreNamed() throws {
        let bench = try Bench()
        for (connection, name) in [(1, "a"), (2, "b"), (3, "c"), (4, "d")] as [(UInt64, String)] {
            bench.register(connection, Bench.registration(name))
        }
        bench.step(.unreachable(ConnectionID(2), node: NodeID(1)))
        for _ in 0..<4 {
            bench.step(.unreachable(ConnectionID(3), node: NodeID(1)))
            bench.step(.unreachable(ConnectionID(4), node: NodeID(1)))
            bench.beat(1, node: 1)
            bench.pass(.seconds(1))
        }
        #expect(bench.controller.records.unreachedNodes(now: bench.now).map(\.by) == ["c", "d"])
    }

    @Test func aLostAnswerDoesNotCostTheIdentity() throws {
        let bench = try Bench()
        bench.register(1, Bench.registration("a", incarnation: 5))
        bench.step(.connectionClosed(ConnectionID(1)))
        let effects = bench.register(2, Bench.registration("a", incarnation: 5))
        #expect(effects.admissions.map(\.node) == [NodeID(1)])
    }

    @Test(arguments: [(UInt64(5), UInt32(1)), (6, 2)])
    func theNextControllerRecognizesOnlyTheProcessThatMissedItsAnswer(
        incarnation: UInt64, id: UInt32
    ) throws {
        let first = try Bench()
        first.register(1, Bench.registration("a", incarnation: 5))
        let next = try Bench(store: first.store)
        let effects = next.register(1, Bench.registration("a", incarnation: incarnation))
        #expect(effects.admissions.map(\.node) == [NodeID(id)])
        #expect(next.store.durable.admissions.contains { $0.node == NodeID(id) })
        next.beat(1, node: id, incarnation: incarnation)
        #expect(!next.store.durable.admissions.contains { $0.node == NodeID(id) })
    }

    @Test func aDeposedControllerChangesNothing() throws {
        let bench = try Bench()
        var other = MetadataTransaction()
        other.put(StoreKey.term) {
            $0.write(Term(2))
            $0.write("controller-2")
        }
        _ = bench.store.commit(other)
        let effects = bench.register(1, Bench.registration("a"))
        #expect(effects.admissions.isEmpty)
        #expect(effects.contains { if case .resign = $0 { true } else { false } })
        #expect(bench.controller.hasResigned)
        #expect(bench.store.records.keys.allSatisfy { !$0.starts(with: StoreKey.nodePrefix) })
    }
}
