import Cryptography
import Glibc
import KVBase
import SecurityCore
import SecurityFiles
import TestKit
import Testing

@testable import Trust

/// What a daemon does next to have a certificate, at every time and after every news.
@Suite struct CredentialsTests {
    private let directory = TemporaryDirectory()
    private let authorities = Authorities()
    private let now: UInt64 = 1_800_000_000_000

    /// As after a start.
    private func read(_ settings: KeyringSettings? = nil) throws -> Credentials {
        try Credentials(settings ?? directory.settings())
    }

    private func admitted(
        _ identity: Identity = Identity(.node, "node-1"), drawn: UInt64 = 5
    ) throws -> Credentials {
        var credentials = try read(directory.settings(identity, token: authorities.token()))
        #expect(credentials.step(at: now) == .ask(.token(authorities.token())))
        #expect(credentials.prepareKey() == true)
        let claim = Credentials.Claim.token(authorities.token())
        try credentials.adopt(
            try authorities.admission(credentials.request(claim), at: now, drawn: drawn), claim)
        #expect(credentials.step(at: now) == .rest)
        return credentials
    }

    @Test func whoNeverHeardOfSecurityWantsNothing() throws {
        let credentials = try read()
        #expect(credentials.state == SecurityState())
        #expect(credentials.step(at: now) == .rest)
        #expect(credentials.unsaved.isEmpty)
        #expect(directory.files == [])
    }

    @Test func whoIsToJoinTakesNobodyWhoProvesNothing() throws {
        let credentials = try read(directory.settings(token: authorities.token()))
        #expect(credentials.state.mode == .require)
        #expect(credentials.trusted.isEmpty)
    }

    @Test func aTokenThatCannotBeReadIsTold() throws {
        var settings = directory.settings()
        settings.token = directory.path + "/absent"
        #expect(
            try read(settings).step(at: now)
                == .stuck("join.token: there is no file \(directory.path)/absent"))
        directory.write("token", Bytes("RKJ1.halfofit".utf8))
        settings.token = directory.path + "/token"
        guard case .stuck(let why) = try read(settings).step(at: now) else {
            Issue.record("it goes on with half a token")
            return
        }
        #expect(why.contains("copy the whole token again"))
    }

    @Test func itIsRenewedLongBeforeItsEnd() throws {
        let (early, late) = (try admitted(drawn: 0), try admitted(drawn: 0xFFFF))
        for credentials in [early, late] {
            #expect(credentials.step(at: now + .days(9)) == .rest)
            #expect(credentials.step(at: now + .days(16)) == .ask(.renewal))
        }
        // Daemons that were admitted together do not come back together.
        #expect(early.step(at: now + .days(11)) == .ask(.renewal))
        #expect(late.step(at: now + .days(11)) == .rest)
    }

    /// A clock that was wrong, or a machine that was off: afterwards everyone is in again.
    @Test(arguments: [-1, 40, 365])
    func aClockThatJumpsOnlyWantsANewOne(_ days: Int64) throws {
        var credentials = try admitted()
        let later = UInt64(Int64(now) + days * 86_400_000)
        #expect(credentials.step(at: later) == .ask(.renewal))
        #expect(!credentials.isGood(at: later))
        let key = credentials.content.key?.publicKey
        #expect(credentials.prepareKey() == false)
        try credentials.adopt(
            try authorities.admission(credentials.request(.renewal), at: later), .renewal)
        #expect(credentials.step(at: later) == .rest)
        #expect(credentials.isGood(at: later))
        #expect(credentials.content.key?.publicKey == key)
        // And back.
        #expect(credentials.step(at: now) == (days > 0 ? .ask(.renewal) : .rest))
    }

    @Test func anotherAuthoritySignsSoonOrLater() throws {
        var credentials = try admitted()
        let second = Authorities(number: 2)
        var state = second.state(2)
        state.authorities.append(
            CertificateAuthority(
                number: 1, .leaving, certificate: authorities.signer.certificate.der))
        #expect(credentials.learn(state) == true)
        #expect(credentials.step(at: now) == .ask(.renewal))
        try credentials.adopt(
            try second.admission(credentials.request(.renewal), at: now, state: state), .renewal)
        #expect(credentials.step(at: now) == .rest)
    }

    @Test func aLowerNumberNeverCounts() throws {
        var credentials = try admitted()
        #expect(credentials.learn(authorities.state(7, .require)) == true)
        for number in [UInt64(1), 6, 7] {
            #expect(credentials.learn(authorities.state(number, .open)) == false)
        }
        #expect(credentials.state.mode == .require)
        // Not with a certificate either.
        try credentials.adopt(
            try authorities.admission(
                credentials.request(.renewal), at: now, state: authorities.state(3, .open)),
            .renewal)
        #expect(credentials.state.number == 7)
    }

    @Test func whoseKeyWasStolenGetsAnotherByATokenOnly() throws {
        var credentials = try admitted()
        let stolen = credentials.content.key?.publicKey
        credentials.token = nil
        let revocation = Revocation(identity: credentials.identity, through: now + 1)
        #expect(credentials.learn(authorities.state(2, revocations: [revocation])) == true)
        guard case .stuck(let why) = credentials.step(at: now + 2) else {
            Issue.record("a revoked certificate is renewed")
            return
        }
        #expect(why.contains("revoked") && why.contains("kvctl join-token create --role node"))
        credentials.token = .success(authorities.token(2))
        #expect(credentials.step(at: now + 2) == .ask(.token(authorities.token(2))))
        #expect(credentials.prepareKey() == true)
        #expect(credentials.content.key?.publicKey != stolen)
        // What was drawn once stays, however often it asks.
        #expect(credentials.prepareKey() == false)
    }

    /// No controller tells a state to somebody who was revoked.
    @Test func whoIsNotTakenAsksWhyAndThenByAToken() throws {
        var credentials = try admitted()
        credentials.token = .success(authorities.token(2))
        credentials.isRejected = true
        #expect(credentials.step(at: now) == .ask(.renewal))
        let away = DatabaseError(.unavailable, "no controller answers")
        #expect(credentials.failed(.renewal, away, isAnswered: false) == false)
        #expect(credentials.step(at: now) == .ask(.renewal) && credentials.isGood(at: now))
        let revoked = DatabaseError(.refused, "was revoked")
        #expect(credentials.failed(.renewal, revoked, isAnswered: true) == true)
        #expect(credentials.step(at: now) == .ask(.token(authorities.token(2))))
        #expect(!credentials.isGood(at: now))
        credentials.token = nil
        #expect(credentials.step(at: now) == .stuck("was revoked"))
        credentials.recordAcceptance()
        #expect(credentials.step(at: now) == .rest)
    }

    /// Its certificate is good, and its authority is gone.
    @Test func whoWasAwayWhileAnotherAuthorityCameJoinsByItsToken() throws {
        var credentials = try admitted()
        let token = Authorities(number: 2).token()
        credentials.token = .success(token)
        #expect(credentials.step(at: now) == .rest)
        credentials.isRejected = true
        #expect(credentials.step(at: now) == .ask(.token(token)))
        #expect(credentials.prepareKey() == false)
        let unknown = DatabaseError(.unauthenticated, "another cluster")
        #expect(credentials.failed(.token(token), unknown, isAnswered: false) == true)
        #expect(credentials.step(at: now) == .ask(.renewal))
        #expect(credentials.isGood(at: now))
    }

    @Test func aNewNameNeedsACertificateOfItsOwn() throws {
        let former = try admitted()
        try SecurityDirectory([directory.path + "/security"])
            .write(former.content, Set(SecurityDirectory.File.allCases))
        var renamed = try read(directory.settings(Identity(.node, "node-2")))
        #expect(renamed.certificate == nil && renamed.state.mode == .require)
        #expect(renamed.warnings.contains { $0.contains("node node-1, not to node node-2") })
        guard case .stuck(let why) = renamed.step(at: now) else {
            Issue.record("it joins without a token")
            return
        }
        #expect(why.contains("kvctl join-token create --role node"))
        #expect(renamed.prepareKey() == true)
        #expect(renamed.content.key?.publicKey != former.content.key?.publicKey)
    }

    @Test func aTokenLeadsToAnotherCluster() throws {
        var credentials = try admitted()
        #expect(credentials.learn(authorities.state(50)) == true)
        let other = Authorities(rootSecret: Bytes(repeating: 2, count: RootSecret.secretByteCount))
        let (claim, state) = (Credentials.Claim.token(other.token()), other.state(3))
        try credentials.adopt(
            try other.admission(credentials.request(claim), at: now, state: state), claim)
        #expect(credentials.state == state)
    }

    @Test func whatIsForSomebodyElseIsNotTaken() throws {
        var credentials = try admitted()
        let before = credentials.certificate?.der
        var request = credentials.request(.renewal)
        request.identity = Identity(.node, "node-2")
        #expect(throws: DatabaseError.self) {
            try credentials.adopt(try authorities.admission(request, at: now), .renewal)
        }
        request.identity = credentials.identity
        request.signingRequest = PrivateKey().signingRequest()
        #expect(throws: DatabaseError.self) {
            try credentials.adopt(try authorities.admission(request, at: now), .renewal)
        }
        #expect(credentials.certificate?.der == before)
    }

    @Test func namesThatNoCertificateHasAreTold() throws {
        let credentials = try read(
            directory.settings(Identity(.node, "knoten 1"), token: authorities.token()))
        guard case .stuck(let why) = credentials.step(at: now) else {
            Issue.record("it asks for a certificate that cannot be")
            return
        }
        #expect(why.contains("'knoten 1'"))
    }

    // MARK: Controllers

    private func founding(
        _ name: String, rootSecret: Bytes? = TrustTests.rootSecret, alone: Bool = false
    ) throws -> (Credentials, TemporaryDirectory) {
        let own = TemporaryDirectory()
        var settings = own.settings(Identity(.controller, name))
        if let rootSecret {
            own.write("seal", RootSecretText.encode(rootSecret))
            settings.rootSecretFile = own.path + "/seal"
        }
        (settings.bootstrapsWithAuthentication, settings.bootstrapsAlone) = (true, alone)
        return (try Credentials(settings), own)
    }

    @Test func foundersKnowEachOtherFromTheFirstMoment() throws {
        let founders = [try founding("controller-1"), try founding("controller-2")]
        var (one, other) = (founders[0].0, founders[1].0)
        #expect(one.state.mode == .require && one.state.number == 1)
        for now in [now, now + .days(400)] {
            #expect(one.step(at: now) == .sign)
            one.sign(at: now)
            other.sign(at: now)
            #expect(one.step(at: now) == .rest)
            let certificate = try #require(one.certificate)
            #expect(other.trusted.contains { certificate.isSigned(by: $0) })
        }
    }

    @Test func severalFoundersNeedTheSameSeal() throws {
        #expect { try founding("controller-1", rootSecret: nil) } throws: {
            "\($0)".contains("openssl rand -hex 32")
        }
        let (alone, own) = try founding("controller-1", rootSecret: nil, alone: true)
        let drawn = try #require(alone.content.rootSecret)
        // Durable before anything is signed by it.
        #expect(RootSecretText.decode(own.copyOfSecurity("seal")) == drawn)
        #expect(try Credentials(alone.settings).content.rootSecret == drawn)
    }

    @Test func whoReadsTheSealNextToItJoinsWithoutAToken() throws {
        let (_, controller) = try founding("controller-1", alone: true)
        var settings = directory.settings(Identity(.router, "router-1"))
        settings.controller = controller.path
        let credentials = try Credentials(settings)
        #expect(credentials.state.mode == .require)
        #expect(credentials.certificate?.identity == Identity(.router, "router-1"))
        #expect(credentials.isGood(at: wallClock()))
        // Who was sent away does not come back so.
        var state = credentials.state
        state.number = 2
        state.revocations = [Revocation(identity: credentials.identity, through: 1)]
        controller.writeSecurity("state", SecurityStateFile.encode(state))
        #expect(try Credentials(settings).certificate == nil)
    }
}

extension TemporaryDirectory {
    func copyOfSecurity(_ name: String) -> Bytes { read("security/" + name) }
    func writeSecurity(_ name: String, _ bytes: Bytes) { write("security/" + name, bytes) }
}
