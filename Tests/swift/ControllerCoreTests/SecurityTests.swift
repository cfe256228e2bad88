// Who gets a certificate, and what operators change: request by request, with a store that answers at once.

import KVBase
import SecurityCore
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

/// A controller with an authority, which needs no real certificate here.
final class SecurityBench {
    let bench: ControllerBench
    private var issued: UInt64 = 0
    static let clock: UInt64 = 1_800_000_000_000

    init(store: SimulatedStore = SimulatedStore(), accepts: Bool = true) throws {
        bench = try ControllerBench(store: store)
        bench.step(.clock(Self.clock))
        if accepts { try ask(.accept(Self.authority(1))) }
    }

    static func authority(_ number: UInt32) -> CertificateAuthority {
        CertificateAuthority(
            number: number, number == 1 ? .signing : .coming, certificate: [UInt8(number)])
    }

    static func key(_ text: String) -> Bytes { Bytes(text.utf8) }

    var security: Security { bench.controller.security }
    var state: SecurityState { security.state }

    func ask(_ request: SecurityRequest) throws(DatabaseError) {
        issued += 1
        _ = try answer(bench.step(.securityRequest(RequestID(issued), request)))
    }

    func refusal(_ request: SecurityRequest) -> String? {
        do throws(DatabaseError) { try ask(request) } catch { return error.message }
        return nil
    }

    @discardableResult
    func certify(
        _ identity: Identity, _ key: String, _ proof: CertificateRequest.Credential,
        isPresent: Bool = false
    ) throws(DatabaseError) -> CertificateGrant {
        issued += 1
        let request = CertificateRequest(
            identity: identity, key: Self.key(key), proof: proof, isPresent: isPresent,
            address: "10.0.0.9")
        let effects = bench.step(.certificateRequest(RequestID(issued), request))
        guard let grant = try answer(effects) else { throw DatabaseError(.malformed, "nothing") }
        return grant
    }

    func objection(
        _ identity: Identity, _ key: String, _ proof: CertificateRequest.Credential,
        isPresent: Bool = false
    ) -> String? {
        do throws(DatabaseError) {
            try certify(identity, key, proof, isPresent: isPresent)
        } catch { return error.message }
        return nil
    }

    private func answer(_ effects: [ControllerEffect]) throws(DatabaseError) -> CertificateGrant? {
        for effect in effects {
            if case .securityResponse(_, let result) = effect { return try result.get() }
        }
        throw DatabaseError(.deadlineExceeded, "no answer")
    }

    /// A token for a node that ends in half an hour.
    func token(
        _ number: UInt64, kind: Identity.Kind = .node, name: String? = nil
    ) throws -> CertificateRequest.Credential {
        let hash = Bytes(repeating: UInt8(number), count: 32)
        try ask(
            .issue(
                JoinGrant(
                    number: number, secretHash: hash, kind: kind, name: name,
                    end: Self.clock + 1_800_000)))
        return .token(number: number, secretHash: hash)
    }

    /// On connection 1.
    func register(_ name: String) {
        var registration = ControllerBench.registration(name)
        registration.formatVersions = .supported()
        bench.register(1, registration)
    }

    /// What the acting controller hears of the others, and of itself.
    func know(controllers: [String]) {
        let daemons = controllers.map {
            FormatUpgrade.Daemon(
                kind: .controller, name: $0, version: "", formatVersions: .supported(), isUp: true,
                marked: 0)
        }
        bench.step(.daemons(daemons))
    }

    func pass(minutes: UInt64) {
        bench.now = bench.now + .seconds(minutes * 60)
    }

    static func member(
        _ identity: Identity, taken: UInt64, isUp: Bool = true, takesTLS: Bool = true,
        isPlain: Bool = false
    ) -> SecurityMember {
        SecurityMember(
            identity: identity, isUp: isUp, taken: taken, takesTLS: takesTLS, hasRootSecret: true,
            isPlain: isPlain)
    }

    /// These daemons run for 12 s, and take each state. Who has a certificate takes TLS.
    func settle(_ identities: [Identity], isPlain: Bool = false) {
        for _ in 0..<24 {
            bench.now = bench.now + .milliseconds(500)
            let members = identities.map {
                Self.member(
                    $0, taken: state.number, takesTLS: security.certificate(of: $0) != nil,
                    isPlain: isPlain)
            }
            bench.step(.securityMembers(members))
        }
    }
}

private let node1 = Identity(.node, "node-1")
private let node2 = Identity(.node, "node-2")

@Suite struct AdmissionTests {
    @Test func aTokenAdmitsOneKey() throws {
        let bench = try SecurityBench()
        let token = try bench.token(7)
        let first = try bench.certify(node1, "a", token)
        #expect(first.authority == 1)
        #expect(first.validity.upperBound == Int64(SecurityBench.clock / 1_000) + 30 * 86_400)
        #expect(first.validity.lowerBound == Int64(SecurityBench.clock / 1_000) - 3_600)
        // The answer was lost, and the token has ended since.
        bench.pass(minutes: 60)
        let again = try bench.certify(node1, "a", token)
        #expect(again.issuedAt > first.issuedAt)
        #expect(
            Golden.mismatch(bench.objection(node1, "b", token), "token reused with another key")
                == nil)
        #expect(
            Golden.mismatch(bench.objection(node2, "a", token), "token reused by another node")
                == nil)
    }

    @Test func refusalsNameTheCause() throws {
        let bench = try SecurityBench()
        let (free, named) = (try bench.token(1), try bench.token(2, name: "node-2"))
        let wrong = CertificateRequest.Credential.token(number: 1, secretHash: [1])
        #expect(Golden.mismatch(bench.objection(node1, "a", wrong), "unknown token") == nil)
        let unknown = CertificateRequest.Credential.token(number: 9, secretHash: [1])
        #expect(Golden.mismatch(bench.objection(node1, "a", unknown), "unknown token") == nil)
        let router = Identity(.router, "r")
        #expect(Golden.mismatch(bench.objection(router, "a", free), "wrong role") == nil)
        #expect(Golden.mismatch(bench.objection(node1, "a", named), "wrong name") == nil)
        bench.pass(minutes: 42)
        #expect(Golden.mismatch(bench.objection(node1, "a", free), "expired token") == nil)
        let open = try SecurityBench(accepts: false)
        #expect(open.objection(node1, "a", free)?.contains("kvctl security accept") == true)
    }

    /// Somebody printed it in the wrong place.
    @Test func aTokenCanBeEnded() throws {
        let bench = try SecurityBench()
        let (used, lost) = (try bench.token(1), try bench.token(2))
        try bench.certify(node1, "a", used)
        try bench.ask(.withdraw(2))
        #expect(Golden.mismatch(bench.objection(node2, "b", lost), "withdrawn token") == nil)
        #expect(bench.refusal(.withdraw(1))?.contains("kvctl certs revoke node node-1") == true)
        #expect(Golden.mismatch(bench.refusal(.withdraw(3)), "withdraw an unknown token") == nil)
    }

    @Test func onlyATokenWithItsNameTakesANameOver() throws {
        let bench = try SecurityBench()
        let old = try bench.certify(node1, "a", try bench.token(1))
        let free = try bench.token(2)
        let refusal = bench.objection(node1, "b", free)
        #expect(refusal?.contains("kvctl join-token create --role node --name node-1") == true)
        // It is still good for another one.
        try bench.certify(node2, "b", free)
        #expect(bench.bench.controller.rivals(now: bench.bench.now).count == 1)
        let new = try bench.certify(node1, "c", try bench.token(3, name: "node-1"))
        #expect(bench.bench.controller.rivals(now: bench.bench.now).isEmpty, "it was the right one")
        #expect(bench.state.isRevoked(node1, issuedAt: old.issuedAt))
        #expect(!bench.state.isRevoked(node1, issuedAt: new.issuedAt))
        #expect(
            bench.objection(node1, "a", .renewal(issuedAt: old.issuedAt))?.contains("another")
                == true)
        #expect(bench.bench.controller.rivals(now: bench.bench.now).map(\.identity) == [node1])
    }

    /// Of a node that runs without a certificate nobody takes the name either.
    @Test func theNameOfAKnownNodeIsTaken() throws {
        let bench = try SecurityBench()
        bench.register("node-1")
        let token = try bench.token(1)
        #expect(bench.objection(node1, "a", token)?.contains("already") == true)
        try bench.certify(node1, "a", token, isPresent: true)
    }

    @Test func renewalsNeedTheKeyAlone() throws {
        let bench = try SecurityBench()
        let first = try bench.certify(node1, "a", try bench.token(1))
        // All machines were off for a year.
        bench.bench.now = bench.bench.now + .seconds(365 * 86_400)
        bench.settle([node1])
        let renewed = try bench.certify(node1, "a", .renewal(issuedAt: nil))
        #expect(renewed.issuedAt >= first.issuedAt + 365 * 86_400_000)
        #expect(bench.objection(node1, "b", .renewal(issuedAt: nil))?.contains("another") == true)
        // Metadata that were restored from before it came: a good certificate speaks for itself.
        try bench.certify(node2, "b", .renewal(issuedAt: 5))
        let third = Identity(.node, "node-3")
        #expect(
            Golden.mismatch(bench.objection(third, "c", .renewal(issuedAt: nil)), "unknown renewal")
                == nil)
    }

    /// The one that gave the certificate before had a clock that was ahead.
    @Test func aTokenIsGoodAgainWhateverClocksShow() throws {
        let bench = try SecurityBench()
        bench.bench.step(.clock(SecurityBench.clock + 60_000))
        try bench.certify(node1, "a", try bench.token(1))
        bench.bench.step(.clock(SecurityBench.clock))
        let token = try bench.token(2, name: "node-1")
        try bench.certify(node1, "b", token)
        // The answer was lost.
        try bench.certify(node1, "b", token)
    }

    /// Its machine was stolen: neither its key nor the seal gets anybody in again.
    @Test func aControllerThatWasTakenOutGetsNothing() throws {
        let bench = try SecurityBench()
        let (first, second) = (
            Identity(.controller, "controller-1"), Identity(.controller, "controller-2")
        )
        let token = try bench.token(1, kind: .controller)
        #expect(Golden.mismatch(bench.objection(second, "a", token), "takeover") == nil)
        bench.know(controllers: ["controller-1"])
        // It comes before it is added.
        try bench.certify(second, "a", token)
        bench.know(controllers: ["controller-1", "controller-2"])
        try bench.certify(second, "a", .renewal(issuedAt: nil))
        // Signed by whoever has the seal, for a name that is there.
        #expect(
            Golden.mismatch(
                bench.objection(first, "b", .renewal(issuedAt: 5)), "renewal after takeover") == nil
        )
        bench.settle([first, second])
        #expect(bench.refusal(.revoke(second))?.contains("--new-root-secret") == true)

        bench.know(controllers: ["controller-1"])
        bench.settle([first])
        for proof in [CertificateRequest.Credential.renewal(issuedAt: nil), .membership] {
            #expect(
                bench.objection(second, "a", proof, isPresent: true)?.contains("does not belong")
                    == true)
        }
        try bench.ask(.revoke(second))
        #expect(bench.objection(second, "a", token)?.contains("revoked") == true)
    }

    @Test func membershipIsForOneKeyThatIsThere() throws {
        let bench = try SecurityBench()
        #expect(Golden.mismatch(bench.objection(node1, "a", .membership), "wrong address") == nil)
        try bench.certify(node1, "a", .membership, isPresent: true)
        try bench.certify(node1, "a", .membership)
        #expect(
            bench.objection(node1, "b", .membership, isPresent: true)?.contains("another") == true)
        #expect(bench.bench.controller.rivals(now: bench.bench.now).first?.address == "10.0.0.9")
        bench.settle([node1])
        try bench.ask(.require(without: []))
        #expect(
            bench.objection(node2, "b", .membership, isPresent: true)?.contains("token") == true)
    }

    @Test func theRevokedStayOut() throws {
        let bench = try SecurityBench()
        let token = try bench.token(1)
        let grant = try bench.certify(node1, "a", token)
        try bench.ask(.revoke(node1))
        #expect(bench.state.isRevoked(node1, issuedAt: grant.issuedAt))
        for proof in [
            token, .renewal(issuedAt: grant.issuedAt), .renewal(issuedAt: nil), .membership,
        ] {
            #expect(
                bench.objection(node1, "a", proof, isPresent: true)?.contains("revoked") == true)
        }
        // The controller's clock may be weeks ahead.
        bench.bench.now = bench.bench.now + .seconds(40 * 86_400)
        bench.settle([node2])
        #expect(bench.state.isRevoked(node1, issuedAt: grant.issuedAt))
        // Long after its certificate has ended too, when the list needs it no more.
        bench.bench.now = bench.bench.now + .seconds(370 * 86_400)
        bench.settle([node2])
        #expect(bench.state.revocations.isEmpty)
        #expect(bench.objection(node1, "a", .renewal(issuedAt: nil))?.contains("revoked") == true)
        bench.bench.step(.clock(SecurityBench.clock))
        let back = try bench.certify(node1, "b", try bench.token(2, name: "node-1"))
        #expect(!bench.state.isRevoked(node1, issuedAt: back.issuedAt))
    }

    /// Nobody asked the cluster for its certificate: whoever can read the seal signs for itself.
    @Test func whoWasNeverAdmittedIsRevokedToo() throws {
        let bench = try SecurityBench()
        try bench.ask(.revoke(node1))
        #expect(
            bench.objection(node1, "a", .membership, isPresent: true)?.contains("revoked") == true)
        // It was still connected.
        var member = SecurityBench.member(node1, taken: bench.state.number)
        member.shown = CertificateHolder(
            identity: node1, key: SecurityBench.key("a"), issuedAt: SecurityBench.clock - 5,
            end: SecurityBench.clock + 1_000_000, authority: 1)
        bench.bench.step(.securityMembers([member]))
        #expect(bench.security.certificate(of: node1)?.isRevoked == true)
        #expect(bench.objection(node1, "a", .renewal(issuedAt: nil))?.contains("revoked") == true)
        try bench.certify(node1, "b", try bench.token(1, name: "node-1"))
        #expect(bench.security.certificate(of: node1)?.isRevoked == false)
    }

    /// Operators read of it that a start alone does not help.
    @Test func whoIsShutOutIsKnown() throws {
        let bench = try SecurityBench()
        try bench.ask(.revoke(node2))
        try bench.certify(node1, "a", .membership, isPresent: true)
        #expect(!bench.security.isShutOut(node2), "daemons are heard without TLS")
        bench.settle([node1])
        #expect(bench.security.isShutOut(node2) && !bench.security.isShutOut(node1))
        try bench.ask(.revoke(node1))
        #expect(bench.security.isShutOut(node1))
        try bench.certify(node1, "b", try bench.token(1, name: "node-1"))
        #expect(!bench.security.isShutOut(node1))
    }

    /// A node that is forgotten comes in no more, and its name is free.
    @Test func removedNodesAreOut() throws {
        let bench = try SecurityBench()
        bench.register("node-1")
        try bench.certify(node1, "a", .membership, isPresent: true)
        bench.bench.step(.connectionClosed(ConnectionID(1)))
        bench.bench.step(.operationRequest(RequestID(99), .removeNode("node-1")))
        #expect(bench.security.certificate(of: node1)?.isRevoked == true)
        try bench.certify(node1, "b", try bench.token(1))
    }

    @Test func usersLogInByPassword() throws {
        let bench = try SecurityBench()
        let anna = Identity(.user, "anna")
        let change = UserChange(isNew: true, role: .some(.admin), password: .only([1]))
        try bench.ask(.change(user: "anna", change))
        let grant = try bench.certify(anna, "a", .password(verifier: [1]))
        #expect(grant.validity.upperBound == Int64(SecurityBench.clock / 1_000) + 12 * 3_600)
        // On two machines at once.
        try bench.certify(anna, "b", .password(verifier: [1]))
        #expect(
            Golden.mismatch(
                bench.objection(anna, "a", .renewal(issuedAt: grant.issuedAt)), "user renewal")
                == nil)
        #expect(
            Golden.mismatch(bench.objection(anna, "a", .password(verifier: [2])), "login failed")
                == nil)
        let bert = Identity(.user, "bert")
        #expect(
            Golden.mismatch(bench.objection(bert, "a", .password(verifier: [2])), "login failed")
                == nil)
        try bench.ask(.change(user: "anna", UserChange(isEnabled: false)))
        #expect(
            Golden.mismatch(bench.objection(anna, "a", .password(verifier: [1])), "login failed")
                == nil)
        try bench.ask(.removeUser("anna"))
        #expect(bench.state.isRevoked(anna, issuedAt: grant.issuedAt))
    }
}

@Suite struct SecurityChangeTests {
    @Test func doorsCloseWhenAllHaveProof() throws {
        let bench = try SecurityBench()
        for (key, identity) in [("a", node1), ("b", node2)] {
            #expect(!bench.state.dialsSecurely)
            try bench.certify(identity, key, .membership, isPresent: true)
            bench.settle([node1, node2], isPlain: true)
        }
        #expect(bench.state.dialsSecurely)
        #expect(Golden.mismatch(bench.refusal(.require(without: [])), "plaintext daemon") == nil)
        bench.settle([node1, node2])
        #expect(
            Golden.mismatch(bench.refusal(.require(without: ["node-9"])), "unknown daemon") == nil)
        let controller = bench.bench.controller
        try controller.security.validateRequire(controller.securityMembers, without: [node2.name])
        #expect(throws: DatabaseError.self) {
            try controller.security.validateRequire(controller.securityMembers, without: ["node-9"])
        }
        try bench.ask(.require(without: []))
        #expect(bench.state.mode == .require)
        #expect(bench.refusal(.open)?.contains("kvctl security accept") == true)
        try bench.ask(.accept(SecurityBench.authority(2)))
        #expect(bench.state.mode == .accept && bench.state.dialsSecurely)
        #expect(bench.state.authorities.map(\.number) == [1])
        try bench.ask(.open)
        #expect(bench.state.mode == .open && !bench.state.dialsSecurely)
    }

    @Test func whoHasNoProofIsNamedAndCanBeLeftOut() throws {
        let bench = try SecurityBench()
        try bench.certify(node1, "a", .membership, isPresent: true)
        bench.settle([node1])
        let members = [
            SecurityBench.member(node1, taken: bench.state.number),
            SecurityBench.member(node2, taken: 0, takesTLS: false, isPlain: true),
        ]
        bench.bench.step(.securityMembers(members))
        let refusal = bench.refusal(.require(without: []))
        #expect(Golden.mismatch(refusal, "missing certificate") == nil)
        try bench.ask(.require(without: ["node-2"]))
    }

    /// Routers are called alike where nobody gave them a name, and only one can have the certificates.
    @Test func daemonsOfOneNameAreTold() throws {
        let bench = try SecurityBench()
        let router = Identity(.router, "router-1")
        try bench.certify(router, "a", .membership, isPresent: true)
        bench.settle([router, router])
        #expect(!bench.state.dialsSecurely)
        #expect(Golden.mismatch(bench.refusal(.require(without: [])), "duplicate name") == nil)
        bench.settle([router])
        #expect(bench.state.dialsSecurely)
    }

    /// The one before goes when nobody has a certificate of it, be he there or not.
    @Test func anAuthorityIsExchanged() throws {
        let bench = try SecurityBench()
        try bench.certify(node1, "a", .membership, isPresent: true)
        try bench.certify(node2, "b", .membership, isPresent: true)
        bench.settle([node1, node2])
        #expect(Golden.mismatch(bench.refusal(.endExchange), "no rotation") == nil)
        try bench.ask(.exchange(SecurityBench.authority(2)))
        #expect(
            Golden.mismatch(bench.refusal(.exchange(SecurityBench.authority(3))), "second rotation")
                == nil)
        func phases() -> [CertificateAuthority.Phase] { bench.state.authorities.map(\.phase) }
        bench.settle([node1])
        #expect(phases() == [.leaving, .signing], "who is away hears of it later")
        #expect(try bench.certify(node1, "a", .renewal(issuedAt: nil)).authority == 2)
        bench.settle([node1])
        let missing = bench.security.missing(
            [SecurityBench.member(node1, taken: bench.state.number)], at: SecurityBench.clock)
        #expect(missing.map(\.identity) == [node2])
        #expect(missing.first?.reason.contains("kvctl certs revoke node node-2") == true)
        bench.settle([node1, node2])
        #expect(phases() == [.leaving, .signing], "node-2 has not renewed")
        try bench.certify(node2, "b", .renewal(issuedAt: nil))
        bench.settle([node1, node2])
        #expect(phases() == [.signing])
        #expect(bench.security.nextAuthority == 3)
    }

    @Test func anExchangeWaitsForAJoinedControllerOnlyWhileItIsAway() throws {
        let bench = try SecurityBench()
        let joined = Identity(.controller, "controller-2")
        bench.know(controllers: ["controller-1", "controller-2"])
        try bench.certify(joined, "c", bench.token(1, kind: .controller))
        try bench.certify(node1, "a", .membership, isPresent: true)
        bench.settle([node1, joined])
        try bench.ask(.exchange(SecurityBench.authority(2)))
        bench.settle([node1])
        try bench.certify(node1, "a", .renewal(issuedAt: nil))
        let away = SecurityBench.member(joined, taken: 0, isUp: false)
        #expect(bench.security.missing([away], at: SecurityBench.clock).map(\.identity) == [joined])
        bench.settle([node1, joined])
        #expect(bench.state.authorities.map(\.number) == [2])
    }

    /// Where nobody can sign any more, nobody learns of the next authority first.
    @Test func anAuthorityWhoseSealIsLostIsReplaced() throws {
        let bench = try SecurityBench()
        try bench.certify(node1, "a", .membership, isPresent: true)
        bench.settle([node1])
        var authorities: [UInt32: CertificateAuthority.Phase] {
            Dictionary(uniqueKeysWithValues: bench.state.authorities.map { ($0.number, $0.phase) })
        }
        try bench.ask(.exchange(SecurityBench.authority(2)))
        // Its secret was on the disk of one controller only, which died.
        try bench.ask(.exchange(SecurityBench.authority(3), lost: [2]))
        #expect(authorities == [1: .signing, 3: .coming])
        try bench.ask(.exchange(SecurityBench.authority(4), lost: [1, 3]))
        #expect(authorities == [1: .leaving, 4: .signing])
        bench.settle([node1])
        #expect(authorities[1] == .leaving, "node-1 has not renewed")
        #expect(try bench.certify(node1, "a", .renewal(issuedAt: nil)).authority == 4)
        bench.settle([node1])
        #expect(authorities == [4: .signing])
    }

    /// Whose files the daemons read themselves.
    @Test func anAuthorityOfTheOperatorsOwnGivesNothingHere() throws {
        let bench = try SecurityBench(accepts: false)
        let own = CertificateAuthority(number: 0, .signing, certificate: [9])
        bench.bench.step(
            .foundSecurity(
                SecurityState(number: 1, mode: .require, dialsSecurely: true, authorities: [own])))
        let renewal = CertificateRequest.Credential.renewal(issuedAt: 5)
        #expect(
            Golden.mismatch(bench.objection(node1, "a", renewal), "renewal with external CA") == nil
        )
        #expect(
            Golden.mismatch(
                bench.refusal(.exchange(SecurityBench.authority(1))), "rotation with external CA")
                == nil)
        // Its certificates may last for decades.
        try bench.ask(.revoke(node1))
        bench.bench.now = bench.bench.now + .seconds(410 * 86_400)
        bench.settle([node2])
        #expect(bench.state.isRevoked(node1, issuedAt: 5))
        // The way back needs no authority of the cluster's.
        try bench.ask(.accept(nil))
        #expect(bench.state.mode == .accept && bench.state.authorities == [own])
    }

    @Test func usersChange() throws {
        let bench = try SecurityBench()
        let shop = AccessRule(GlobPattern(Bytes("shop:*".utf8)), [.read, .write])
        try bench.ask(
            .change(user: "app", UserChange(isNew: true, rules: [shop], password: .only([1]))))
        #expect(
            bench.refusal(.change(user: "app", UserChange(isNew: true)))?.contains("already")
                == true)
        #expect(
            bench.refusal(.change(user: "a p", UserChange(isNew: true)))?.contains("letters")
                == true)
        #expect(
            Golden.mismatch(
                bench.refusal(.change(user: "ape", UserChange())), "change an unknown user") == nil)
        var user: User? { bench.state.user(named: "app") }
        for (change, passwords) in [
            (UserChange.Password.beside([2]), [[1], [2]] as [Bytes]), (.beside([3]), [[2], [3]]),
            (.newest, [[3]]), (.only([4]), [[4]]), (.only(nil), []),
        ] {
            try bench.ask(.change(user: "app", UserChange(password: change)))
            #expect(user?.passwords == passwords)
        }
        let none = AccessRule(shop.pattern, [])
        try bench.ask(
            .change(user: "app", UserChange(role: .some(.viewer), rules: [none])))
        #expect(user?.rules == [] && user?.role == .viewer)
        #expect(
            Golden.mismatch(
                bench.refusal(.change(user: "app", UserChange(rules: [none]))), "unknown rule")
                == nil)
        try bench.ask(.change(user: "app", UserChange(role: .some(nil))))
        #expect(user?.role == nil)
        #expect(Golden.mismatch(bench.refusal(.removeUser("ape")), "remove an unknown user") == nil)
    }

    /// One record holds them, which etcd has to take.
    @Test(.simulation) func thereIsABoundForAllUsersTogether() throws {
        let bench = try SecurityBench()
        var refusal: String?
        for number in 0..<1_000 where refusal == nil {
            let rules = (0..<100).map {
                AccessRule(GlobPattern(Bytes(repeating: UInt8($0), count: 100)), .all)
            }
            refusal = bench.refusal(
                .change(user: "user-\(number)", UserChange(isNew: true, rules: rules)))
        }
        #expect(Golden.mismatch(refusal, "size limit") == nil)
        #expect(bench.bench.store.largestRecord < Limits.etcdRecordBytesMax)
        // Revocations are never refused, and what came beyond the bound by them can still be changed.
        let long = String(repeating: "n", count: 100)
        for number in 0..<200 { try bench.ask(.revoke(Identity(.node, "\(long)\(number)"))) }
        #expect(
            Golden.mismatch(
                bench.refusal(.change(user: "last", UserChange(isNew: true))),
                "new user at the size limit") == nil)
        try bench.ask(.removeUser("user-1"))
        try bench.ask(.open)
    }

    /// Whoever can read the seal signs for itself, and is revoked and renewed like everybody.
    @Test func certificatesThatWereSignedElsewhereAreKnown() throws {
        let bench = try SecurityBench()
        func show(_ key: String, issuedAt: UInt64) {
            var member = SecurityBench.member(node1, taken: bench.state.number)
            member.shown = CertificateHolder(
                identity: node1, key: SecurityBench.key(key), issuedAt: issuedAt,
                end: SecurityBench.clock + 1_000_000, authority: 1)
            bench.bench.step(.securityMembers([member]))
        }
        show("a", issuedAt: SecurityBench.clock - 5)
        show("b", issuedAt: SecurityBench.clock - 6)
        #expect(bench.security.certificate(of: node1)?.key == SecurityBench.key("a"))
        try bench.certify(node1, "a", .renewal(issuedAt: nil))
        try bench.ask(.revoke(node1))
        #expect(bench.state.isRevoked(node1, issuedAt: SecurityBench.clock - 5))
    }

    private static let founded = SecurityState(
        number: 1, mode: .require, dialsSecurely: true,
        authorities: [SecurityBench.authority(1)])

    @Test func aNewClusterStoresItsSecurityWithItsFirstTransaction() throws {
        let bench = try ControllerBench(newCluster: NewCluster(security: Self.founded))
        #expect(bench.store.records[Security.storeKey]?.modRevision == Revision(1))
        #expect(bench.store.durable.security.state.mode == .require)
        #expect(bench.controller.security.state.number == 3)
        bench.step(.foundSecurity(SecurityState(number: 9)))
        #expect(bench.controller.security.state.mode == .require)
    }

    @Test(arguments: [FormatVersion.lowest, .highest])
    func aNewClusterRespondsToSecurityRequestsAtOnce(version: FormatVersion) throws {
        let bench = try ControllerBench(
            newCluster: NewCluster(formatVersion: version, security: Self.founded))
        bench.step(.clock(SecurityBench.clock))
        let token = JoinGrant(
            number: 1, secretHash: Bytes(repeating: 1, count: 32), kind: .node, name: nil,
            end: SecurityBench.clock + 1_000_000)
        let effects = bench.step(.securityRequest(RequestID(7), .issue(token)))
        let responses = effects.compactMap { effect -> Bool? in
            guard case .securityResponse(RequestID(7), let result) = effect else { return nil }
            return if case .success = result { true } else { false }
        }
        #expect(responses == [true])
        #expect(bench.controller.security.state.mode == .require)
    }

    /// A controller with that setting that comes to an open cluster closes nothing.
    @Test func anOpenClusterIsNotFoundedAgain() throws {
        let bench = try SecurityBench(accepts: false)
        bench.register("node-1")
        bench.bench.step(.foundSecurity(Self.founded))
        #expect(bench.state.number == 0)
        // What controllers have told before, and the metadata lost, counts.
        var known = Self.founded
        known.number = 7
        bench.bench.step(.foundSecurity(known))
        #expect(bench.state.mode == .require && bench.state.number == 8)
    }
}
