import Cryptography
import KVBase
import SecurityCore
import Testing

@testable import AdminHTTP
@testable import Daemon

@Suite struct AdminAccessTests {
    private let authority = TestAuthority()
    private let key = PrivateKey()
    private let now: UInt64 = 1_800_000_000

    private func access(_ mode: SecurityMode) -> AdminAccess {
        AdminAccess(
            state: SecurityState(
                number: 1, mode: mode,
                users: [
                    User(name: "vera", role: .viewer), User(name: "otto", role: .operator),
                    User(name: "app"), User(name: "off", isEnabled: false, role: .admin),
                ]),
            issuers: Issuers(trusted: [authority.signer.certificate]), open: ["livez", "readyz"],
            token: Bytes("secret".utf8))
    }

    private func status(
        _ mode: SecurityMode, _ method: String, _ path: String, _ field: String? = nil
    ) -> Int {
        let request = AdminRequest(
            method: method, path: path, isLocal: true,
            fields: field.map { [("Authorization", $0)] } ?? [])
        return access(mode).refusal(of: request, now: now)?.status ?? 200
    }

    private func proof(_ identity: Identity, _ method: String, _ path: String) -> String {
        let certificate = authority.signer.sign(
            identity, publicKey: key.publicKey, serial: 1, validity: 0...4_000_000_000)
        return SignedAuthorization.make(method, path, certificate, key, now: now)
    }

    @Test func pagesAreOpenAsTheSettingsSay() {
        for mode in [SecurityMode.open, .accept, .require] {
            for path in ["/", "/livez", "/readyz"] { #expect(status(mode, "GET", path) == 200) }
            #expect(status(mode, "GET", "/metrics") == 401)
            #expect(status(mode, "GET", "/metrics", "Bearer secret") == 200)
            #expect(status(mode, "GET", "/targets/kvnode") == 401)
            #expect(status(mode, "GET", "/targets/kvnode", "Bearer secret") == 200)
            #expect(status(mode, "POST", "/alerts/heartbeat") == 401)
            #expect(status(mode, "POST", "/alerts/heartbeat", "Bearer secret") == 200)
            #expect(status(mode, "GET", "/runbooks/KVNodeDown.md") == 200)
            #expect(status(mode, "GET", "/metrics", "Bearer secre") == 401)
            let vera = proof(Identity(.user, "vera"), "GET", "/metrics")
            #expect(status(mode, "GET", "/metrics", vera) == 200)
        }
    }

    @Test func debugPagesAreOpenUntilProofIsRequired() {
        for path in ["/debug", "/debug/", "/debug/log"] {
            #expect(status(.open, "GET", path) == 200 && status(.accept, "GET", path) == 200)
            #expect(status(.require, "GET", path) == 401)
            #expect(status(.require, "GET", path, "Bearer secret") == 401)
        }
        #expect(status(.open, "POST", "/debug/log") == 200)
    }

    @Test(arguments: [SecurityMode.open, .accept, .require], [false, true])
    func otherHostsNeedAnOpenClusterOrAnIdentity(mode: SecurityMode, isOpen: Bool) {
        var access = self.access(mode)
        access.isOpenToOtherHosts = isOpen
        for (method, path) in [("GET", "/debug/log"), ("POST", "/debug/log"), ("POST", "/alerts")] {
            let refusal = access.refusal(of: AdminRequest(method: method, path: path), now: now)
            #expect(refusal?.status == (isOpen && mode != .require ? nil : 401))
            let field = ("Authorization", proof(Identity(.user, "otto"), method, path))
            let signed = AdminRequest(method: method, path: path, fields: [field])
            #expect(access.refusal(of: signed, now: now)?.status == nil)
        }
    }

    @Test func alertsComeFromWhoeverHasTheToken() {
        #expect(status(.open, "POST", "/alerts") == 200)
        #expect(status(.require, "POST", "/alerts") == 401)
        #expect(status(.require, "POST", "/alerts", "Bearer secret") == 200)
        let vera = proof(Identity(.user, "vera"), "POST", "/alerts")
        #expect(status(.require, "POST", "/alerts", vera) == 403)
    }

    @Test(arguments: [
        (Identity(.user, "vera"), 200, 403), (Identity(.user, "otto"), 200, 200),
        (Identity(.user, "app"), 403, 403), (Identity(.user, "off"), 403, 403),
        (Identity(.user, "nobody"), 403, 403), (Identity(.controller, "c1"), 200, 200),
        (Identity(.node, "n1"), 403, 403), (Identity(.router, "r1"), 403, 403),
    ])
    func debugPagesAreForOperators(identity: Identity, looks: Int, acts: Int) {
        for (method, expected) in [("GET", looks), ("POST", acts)] {
            let field = proof(identity, method, "/debug/log")
            #expect(status(.require, method, "/debug/log", field) == expected, "\(method)")
        }
    }
}
