// Who clients are, in every state that a cluster may be in.

import Cryptography
import KVBase
import SecurityCore
import Testing

@testable import RouterCore
@testable import RouterRuntime

@Suite struct AccessPolicyTests {
    private let signer = Signer(rootSecret: Bytes(repeating: 3, count: 32), number: 1)
    private let rules = [AccessRule(GlobPattern(Bytes("app:*".utf8)), [.read, .write])]

    private func state(_ mode: SecurityMode, _ users: [User]) -> SecurityState {
        SecurityState(
            number: 1, mode: mode,
            authorities: [
                CertificateAuthority(number: 1, .signing, certificate: signer.certificate.der)
            ],
            users: users)
    }

    /// What becomes of a name with a password: `default` and `free` need none.
    private func claim(_ book: AccessPolicy, _ name: String) -> String {
        switch book.claim(name) {
        case .accepted(let account): "welcome \(account.name)\(account.isFree ? " free" : "")"
        case .password(.verifiers, let account): "verifier \(account.name)"
        case .password(.text, let account): "setting \(account.name)"
        case .password(.none, _): "impossible"
        case .unknownUser: "nobody"
        }
    }

    @Test func withoutUsersNothingChanges() {
        let open = AccessPolicy()
        #expect(open.anonymousAccount?.isFree == true)
        #expect(claim(open, "default") == "welcome default free")
        #expect(claim(open, "whoever") == "welcome default free")
        let closed = AccessPolicy(ownPassword: [1])
        #expect(closed.anonymousAccount == nil && closed.formerAnonymousAccount?.isFree == true)
        #expect(claim(closed, "default") == "setting default")
        #expect(claim(closed, "whoever") == "nobody")
    }

    @Test func usersStandBesideWhoeverShowsNothing() {
        let app = User(name: "app", passwords: [[1]], rules: rules)
        let book = AccessPolicy(state(.accept, [app, User(name: "off", isEnabled: false)]))
        #expect(book.anonymousAccount?.isFree == true)
        #expect(claim(book, "app") == "verifier app")
        #expect(claim(book, "off") == "nobody" && claim(book, "whoever") == "nobody")
        #expect(claim(book, "default") == "welcome default free")
        // The operator of a new cluster makes nobody log in.
        let new = AccessPolicy(
            state(.accept, [User(name: "admin", passwords: [[1]], role: .admin)]))
        #expect(claim(new, "whoever") == "welcome default free")
        let required = AccessPolicy(state(.require, [app]))
        #expect(required.anonymousAccount == nil && required.formerAnonymousAccount == nil)
        #expect(claim(required, "whoever") == "nobody" && claim(required, "default") == "nobody")
        #expect(
            claim(AccessPolicy(state(.require, [app]), ownPassword: [1]), "default")
                == "setting default")
    }

    @Test func aUserCalledDefaultIsWhoeverNamesNone() {
        let user = User(name: "default", rules: rules)
        var book = AccessPolicy(state(.accept, [user]), ownPassword: [1])
        #expect(book.anonymousAccount?.isUser == true && book.anonymousAccount?.isFree == false)
        #expect(claim(book, "default") == "welcome default")
        #expect(claim(book, "whoever") == "nobody")
        #expect(AccessPolicy(state(.require, [user])).anonymousAccount == nil)
        var closed = user
        closed.passwords = [[1]]
        book = AccessPolicy(state(.accept, [closed]))
        #expect(book.anonymousAccount == nil && claim(book, "default") == "verifier default")
        closed.isEnabled = false
        #expect(claim(AccessPolicy(state(.accept, [closed])), "default") == "nobody")
    }

    @Test func whoIsGoneHasNoSuccessor() throws {
        let app = User(name: "app", passwords: [[1]], rules: rules)
        let before = AccessPolicy(state(.accept, [app]))
        guard case .password(_, let account) = before.claim("app") else {
            Issue.record("no such user")
            return
        }
        let login = before.login(as: account, matching: [1])
        #expect(before.successor(of: login)?.name == "app")
        #expect(AccessPolicy(state(.accept, [])).successor(of: login) == nil)
        // The one of the setting goes on until the cluster has its own.
        let everybody = before.login(as: try #require(before.anonymousAccount), matching: [9])
        #expect(AccessPolicy(state(.require, [])).successor(of: everybody)?.isFree == true)
        let other = AccessPolicy(state(.accept, [User(name: "default", rules: rules)]))
        #expect(other.successor(of: everybody)?.isFree == false)
        let guarded = AccessPolicy(state(.accept, [User(name: "default", passwords: [[1]])]))
        #expect(guarded.successor(of: everybody) == nil)
    }

    @Test func aLoginEndsWithItsPasswordOrALaterRevocation() {
        func book(_ passwords: [Bytes], revoked: UInt64? = 5) -> AccessPolicy {
            var state = state(.require, [User(name: "app", passwords: passwords)])
            state.revocations =
                revoked.map { [Revocation(identity: Identity(.user, "app"), through: $0)] } ?? []
            return AccessPolicy(state)
        }
        let login = book([[1]]).login(as: Account(User(name: "app")), matching: [1])
        #expect(book([[1], [2]]).successor(of: login) != nil)
        #expect(book([[1]], revoked: nil).successor(of: login) != nil)
        #expect(book([[2]]).successor(of: login) == nil)
        #expect(book([]).successor(of: login) == nil)
        #expect(book([[1]], revoked: 6).successor(of: login) == nil)
    }

    private func certificate(_ identity: Identity, _ signer: Signer? = nil) -> PeerCertificate {
        PeerCertificate(
            (signer ?? self.signer).sign(
                identity, publicKey: PrivateKey().publicKey,
                serial: CertificateSerial.make(at: 1_000, drawn: 1), validity: 0...4_000_000_000))
    }

    @Test func certificatesLogIn() throws {
        let users = [User(name: "app", rules: rules), User(name: "off", isEnabled: false)]
        var book = AccessPolicy(state(.require, users))
        let app = certificate(Identity(.user, "app"))
        #expect(try book.account(of: app)?.name == "app")
        #expect(try book.account(of: certificate(Identity(.controller, "c")))?.isFree == true)
        #expect(try book.account(of: certificate(Identity(.node, "n"))) == nil)
        for name in ["off", "nobody"] {
            #expect(throws: DatabaseError.self) {
                try book.account(of: certificate(Identity(.user, name)))
            }
        }
        var later = state(.require, users)
        later.revocations = [Revocation(identity: Identity(.user, "app"), through: 1_000)]
        #expect(throws: DatabaseError.self) { try AccessPolicy(later).account(of: app) }
        // Another authority took the place of that which has signed it.
        later = state(.require, users)
        let next = Signer(rootSecret: Bytes(repeating: 3, count: 32), number: 2)
        later.authorities = [
            CertificateAuthority(number: 2, .signing, certificate: next.certificate.der)
        ]
        book = AccessPolicy(later, formerAuthorities: [signer.certificate.der])
        #expect(throws: DatabaseError.self) { try book.account(of: app) }
        #expect(try book.account(of: certificate(Identity(.user, "app"), next))?.name == "app")
    }

    /// A router that has just joined a closed cluster knows no users, and must not say that they are wrong.
    @Test func beforeUsersAreKnownNobodyIsRefusedForGood() {
        let book = AccessPolicy(SecurityState(mode: .require))
        #expect(book.isUninitialized)
        #expect {
            try book.account(of: certificate(Identity(.user, "app")))
        } throws: { ($0 as? DatabaseError)?.code == .unavailable }
    }
}
