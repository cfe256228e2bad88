// Nodes that return to their data after a start on an empty directory.

import KVBase
import SecurityCore
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct ReadmissionTests {
    private let identity = Identity(.node, "node-1")

    /// Node 1 has a replica, and lost its name to node 4, which runs on connection 4.
    private func displaced() throws -> ControllerBench {
        let bench = try ControllerBench.threeNodes { $0.repairs = false }
        bench.step(.connectionClosed(ConnectionID(1)))
        bench.register(4, ControllerBench.registration("node-1", incarnation: 4))
        return bench
    }

    private func original(as name: String = "node-1") -> NodeRegistration {
        ControllerBench.registration(name, node: NodeID(1), cluster: 0xC1, incarnation: 9)
    }

    private func names(_ bench: ControllerBench) -> [String] {
        bench.store.durable.nodes.map(\.name)
    }

    @Test func returnsOnceTheSuccessorHasStopped() throws {
        let bench = try displaced()
        let refusal = try #require(bench.register(5, original()).rejections.first)
        #expect(Golden.mismatch(refusal.message, "refusal") == nil)
        bench.step(.connectionClosed(ConnectionID(4)))
        #expect(bench.register(6, original()).admissions.map(\.node) == [NodeID(1)])
        #expect(names(bench) == ["node-1", "node-2", "node-3", "node-1~4"])
    }

    @Test func runsBesideTheSuccessorUnderAnUnusedName() throws {
        let bench = try displaced()
        bench.step(.connectionClosed(ConnectionID(2)))
        #expect(bench.register(5, original(as: "node-2")).rejections.first?.code == .fenced)
        bench.register(6, original(as: "rescued"))
        #expect(names(bench) == ["rescued", "node-2", "node-3", "node-1"])
    }

    @Test func waitsUntilASuccessorElsewhereIsDown() throws {
        let bench = try displaced()
        bench.step(.connectionClosed(ConnectionID(4)))
        var elsewhere = original()
        elsewhere.rpcAddress = "elsewhere:1"
        #expect(bench.register(5, elsewhere).admissions.isEmpty)
        bench.pass(.seconds(30))
        #expect(bench.register(6, elsewhere).admissions.count == 1)
    }

    @Test func doesNotBringBackASuccessorThatIsBeingRemoved() throws {
        let bench = try displaced()
        bench.step(.connectionClosed(ConnectionID(4)))
        bench.holdsStores = true
        bench.step(.operationRequest(RequestID(1), .removeNode("node-1")))
        #expect(bench.register(5, original()).rejections.first?.code == .unavailable)
        bench.holdsStores = false
        bench.release()
        bench.register(6, original())
        #expect(names(bench) == ["node-1", "node-2", "node-3"])
    }

    @Test(arguments: [false, true])
    func anEmptyIdentityDoesNotDisplaceAnIndispensableNode(isIndispensable: Bool) throws {
        let bench = try displaced()
        bench.step(.connectionClosed(ConnectionID(4)))
        bench.register(5, original())
        bench.step(.connectionClosed(ConnectionID(5)))
        if isIndispensable { bench.step(.connectionClosed(ConnectionID(2))) }
        let empty = ControllerBench.registration("node-1", node: NodeID(4), cluster: 0xC1)
        #expect(bench.register(6, empty).admissions.isEmpty == isIndispensable)
    }

    @Test(arguments: [false, true])
    func aReplacedReplicaIsDeletedOnlyWhileItsGroupHasAMajority(hasMajority: Bool) throws {
        let bench = try displaced()
        if !hasMajority { bench.step(.connectionClosed(ConnectionID(2))) }
        bench.beat(4, node: 4, incarnation: 4)
        bench.controller.records.pendingDeletions.add(
            RetiredReplica(
                group: GroupID(1), replica: ReplicaID(9), node: NodeID(4), reason: "replaced",
                end: nil))
        bench.controller.records.pendingDeletions.retiredSweepAt = .origin
        let commands = (bench.pass(.milliseconds(40)) + bench.beat(4, node: 4, incarnation: 4))
            .commands
        let isDeleted = commands.contains {
            if case .removeReplica = $0.action { true } else { false }
        }
        #expect(isDeleted == hasMajority)
    }

    @Test func onlyTheRemovalOfTheCurrentNodeRevokesAnUnneededName() throws {
        for (removed, isRevoked) in [("node-1~1", false), ("node-1", true)] {
            let secure = try SecurityBench()
            secure.register("node-1")
            try secure.certify(identity, "a", .membership, isPresent: true)
            secure.bench.step(.connectionClosed(ConnectionID(1)))
            var successor = ControllerBench.registration("node-1", incarnation: 7)
            successor.formatVersions = .supported()
            #expect(secure.bench.register(7, successor).admissions.count == 1)
            secure.bench.step(.connectionClosed(ConnectionID(7)))
            secure.bench.step(.operationRequest(RequestID(99), .removeNode(removed)))
            #expect(names(secure.bench).count == 1)
            #expect(secure.security.certificate(of: identity)?.isRevoked == isRevoked)
        }
    }

    @Test func anOlderKeyCountsAgainUnlessItWasRevoked() {
        func shown(_ key: UInt8) -> CertificateHolder {
            CertificateHolder(
                identity: identity, key: [key], issuedAt: UInt64(key), end: 99, authority: 1)
        }
        var security = Security()
        for key: UInt8 in [1, 2, 1] { security.record(shown(key), isAdmittedNode: true) }
        #expect(security.certificate(of: identity)?.key == [1])
        security.revoke(identity, at: 0)
        #expect(security.state.isRevoked(identity, issuedAt: 2))
        for key: UInt8 in [3, 1] { security.record(shown(key), isAdmittedNode: true) }
        #expect(security.certificate(of: identity)?.key == [3])
    }
}
