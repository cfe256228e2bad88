// Certificates while controllers die: one key for each name and each token, whatever answers are lost.

import KVBase
import SecurityCore
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct SecurityFaultTests {
    private static let names = ["node-1", "node-2", "node-3"]

    /// Three nodes at the highest level, where nobody asked for security yet.
    private static func cluster() -> ClusterSimulation {
        let simulation = ClusterSimulation(seed: 11)
        simulation.run(for: ClusterSimulation.upgradeTime)
        return simulation
    }

    private static func asks(
        _ name: String, _ key: String, _ proof: CertificateRequest.Credential
    ) -> CertificateRequest {
        CertificateRequest(
            identity: Identity(.node, name), key: Bytes(key.utf8), proof: proof, isPresent: true,
            address: "10.0.0.1")
    }

    private static let members = names.map { asks($0, "key of \($0)", .membership) }

    private static func begin(_ simulation: ClusterSimulation) {
        simulation.secure(1, .accept(SecurityBench.authority(1)))
    }

    @Test func controllersMayDieWhileAClusterGetsCertificates() {
        // The mode, what the nodes get together, and that all dial by TLS.
        EveryMoment.crashController(storesMin: 3, in: Self.cluster) { simulation in
            #expect(simulation.controller?.formatVersion == .highest)
            Self.begin(simulation)
            simulation.keepSecure(for: .seconds(14), Self.members)
        } checkModel: {
            #expect($0.security.told.dialsSecurely)
        } check: { simulation, comment in
            // The operator repeats what was not answered.
            Self.begin(simulation)
            simulation.keepSecure(for: .seconds(20), Self.members)
            let state = simulation.controller?.security.state
            #expect(state?.mode == .accept && state?.dialsSecurely == true, comment)
            #expect(state?.authorities.count == 1, comment)
            for request in Self.members {
                let stored = simulation.controller?.security.certificate(of: request.identity)
                #expect(stored?.key == request.key, comment)
                #expect(simulation.security.certificates[request.identity] == request.key, comment)
            }
        }
    }

    /// Two machines were given the same token.
    @Test func controllersMayDieWhileATokenIsUsed() {
        let hash = Bytes(repeating: 7, count: 32)
        let token = CertificateRequest.Credential.token(number: 7, secretHash: hash)
        let rivals = [Self.asks("node-8", "a", token), Self.asks("node-9", "b", token)]
        func issue(_ simulation: ClusterSimulation) {
            let end = simulation.clockOrigin + simulation.now.nanoseconds / 1_000_000 + 1_800_000
            simulation.secure(
                2, .issue(JoinGrant(number: 7, secretHash: hash, kind: .node, name: nil, end: end)))
        }
        func ready() -> ClusterSimulation {
            let simulation = Self.cluster()
            Self.begin(simulation)
            simulation.run(for: .milliseconds(100))
            return simulation
        }
        EveryMoment.crashController(storesMin: 2, in: ready) { simulation in
            issue(simulation)
            simulation.run(for: .milliseconds(100))
            simulation.keepSecure(for: .seconds(1), rivals)
        } check: { simulation, comment in
            issue(simulation)
            simulation.run(for: .milliseconds(100))
            // Who was refused while there was no token yet asks again.
            simulation.security.refusals = [:]
            simulation.keepSecure(for: .seconds(2), rivals)
            #expect(simulation.security.certificates.count == 1, comment)
            #expect(simulation.security.refusals.count == 1, comment)
            let use = simulation.controller?.security.tokens.first?.use
            #expect(use.map { simulation.security.certificates[$0.identity] } == use?.key, comment)
        }
    }

    /// The controller dies as soon as the removal is stored. Another certificate was on its way to the store.
    @Test func whoIsRemovedIsOutWhateverBecomesOfTheController() throws {
        let bench = try SecurityBench()
        let (removed, other) = (Identity(.node, "node-1"), Identity(.node, "node-2"))
        bench.register("node-1")
        try bench.certify(removed, "a", .membership, isPresent: true)
        bench.bench.step(.connectionClosed(ConnectionID(1)))
        bench.bench.holdsStores = true
        #expect(bench.objection(other, "b", .membership, isPresent: true) == "no answer")
        let effects = bench.bench.step(.operationRequest(RequestID(99), .removeNode("node-1")))
        let stored = effects.compactMap { effect -> MetadataTransaction? in
            if case .store(let transaction, _) = effect { transaction } else { nil }
        }
        var store = bench.bench.store
        _ = store.commit(try #require(stored.first))
        #expect(store.durable.nodes.isEmpty)
        #expect(store.durable.security.certificate(of: removed)?.isRevoked == true)
        #expect(store.durable.security.state.revocations.map(\.identity) == [removed])

        bench.bench.holdsStores = false
        bench.bench.release()
        #expect(bench.security.certificate(of: removed)?.isRevoked == true)
        #expect(bench.security.certificate(of: other)?.isRevoked == false)
        #expect(bench.state == bench.bench.store.durable.security.state)
    }

    /// The one that was deposed has a request on its way; the other one gives the certificate, and to nobody else.
    @Test func whoWasDeposedGivesNoCertificate() throws {
        let old = try SecurityBench()
        let node = Identity(.node, "node-1")
        let token = try old.token(3)
        old.bench.holdsStores = true
        #expect(old.objection(node, "a", token) == "no answer")
        // Another one takes over with what is stored.
        old.bench.store.endLease()
        let new = try SecurityBench(store: old.bench.store, accepts: false)
        #expect(new.state.mode == .accept)
        try new.certify(node, "a", token)
        #expect(new.objection(Identity(.node, "node-2"), "b", token)?.contains("used by") == true)
        old.bench.store = new.bench.store
        let responses = old.bench.release().compactMap { effect -> DatabaseError? in
            guard case .securityResponse(_, .failure(let error)) = effect else { return nil }
            return error
        }
        #expect(responses.map(\.code) == [.unavailable])
        #expect(old.bench.controller.hasResigned)
    }
}
