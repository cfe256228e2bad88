// Logins, and what a client may do before and after them.

import KVBase
import SecurityCore
import Testing

@testable import RouterCore

@Suite struct SessionAccessTests {
    private struct Certificate: ClientCertificate {
        let der: Bytes = [1]
        let identity: Identity? = Identity(.user, "app")
        let notAfter: Int64 = 5
        func isRevoked(in state: SecurityState) -> Bool { false }
        func isSigned(by authority: Bytes) -> Bool { false }
    }

    private let host = TestHost { $0.password = Bytes("secret".utf8) }

    private func setUser(password: String, _ mode: SecurityMode = .accept) {
        let rules = [AccessRule(GlobPattern(Bytes("app:*".utf8)), [.read, .write])]
        let user = User(name: "app", passwords: [Bytes(password.utf8)], rules: rules)
        host.router.setSecurity(
            SecurityState(number: 1, mode: mode, users: [user]), formerAuthorities: [])
    }

    @Test func aPendingPlainTextLoginFailsOnceTLSIsRequired() {
        setUser(password: "one")
        let client = host.connect()
        host.isHolding = true
        #expect(host.exchange(client, "AUTH app one", "INCR app:a").isEmpty)
        setUser(password: "one", .require)
        host.isHolding = false
        host.run()
        #expect(client.takeReplies() == ["-NOAUTH", "-NOAUTH"])
    }

    @Test func aPipelineWaitsForEachPasswordCheck() {
        let replies = host.exchange(
            host.connect(), "INCR a", "AUTH wrong", "INCR a", "AUTH secret", "INCR a", "RESET",
            "INCR a")
        #expect(replies == ["-NOAUTH", "-WRONGPASS", "-NOAUTH", "OK", "1", "RESET", "-NOAUTH"])
    }

    @Test func aForbiddenCommandAbortsItsTransaction() {
        setUser(password: "one")
        let replies = host.exchange(
            host.connect(), "AUTH app one", "MULTI", "INCR app:a", "INCR b", "EXEC", "INCR app:a")
        #expect(replies == ["OK", "OK", "QUEUED", "-NOPERM", "-EXECABORT", "1"])
    }

    @Test func aNewPasswordEndsSessionsAndPendingLogins() {
        setUser(password: "one")
        let (user, pending) = (host.connect(), host.connect())
        #expect(host.exchange(user, "AUTH app one") == ["OK"])
        host.isHolding = true
        #expect(host.exchange(pending, "AUTH app one") == [])
        setUser(password: "two")
        host.isHolding = false
        #expect(host.exchange(pending) == ["-WRONGPASS"])
        #expect(user.isClosed)
    }

    @Test func onlyProxiesMayUsePlainTextOnceTLSIsRequired() {
        setUser(password: "one")
        let (plain, proxy) = (host.connect(), host.connect { $0.isProxy = true })
        for client in [plain, proxy] { #expect(host.exchange(client, "AUTH app one") == ["OK"]) }
        setUser(password: "one", .require)
        #expect(host.exchange(plain, "GET app:a", "AUTH app one") == ["-NOAUTH", "-NOAUTH"])
        #expect(host.exchange(proxy, "GET app:a") == ["nil"])
    }

    @Test func aCertificateLogsInUntilItExpires() {
        setUser(password: "one", .require)
        let client = host.connect { $0.certificate = Certificate() }
        host.wait(.seconds(4))
        #expect(host.exchange(client, "ACL WHOAMI") == ["app"])
        host.wait(.seconds(1))
        #expect(client.isClosed)
    }

    @Test func aLoginTimesOutButHealthChecksDoNot() {
        let (silent, balancer) = (host.connect(), host.connect())
        host.wait(.seconds(10))
        #expect(!silent.isClosed)
        #expect(host.exchange(balancer, "KV.READY") == ["READY"])
        host.wait(.seconds(1))
        #expect(silent.isClosed && !balancer.isClosed)
    }

    @Test(arguments: [false, true])
    func inputBeforeLoginIsLimited(isOneCommand: Bool) {
        let input =
            isOneCommand
            ? "*2\r\n$4\r\nECHO\r\n$20000\r\n" : String(repeating: "PING\r\n", count: 129)
        let client = host.connect { $0.send(raw: input) }
        #expect(host.exchange(client).last == "-NOAUTH")
        #expect(client.isClosed)
    }

    @Test func aFullRouterEvictsOnlyPendingLogins() {
        let (user, silent) = (host.connect(), host.connect())
        #expect(host.exchange(user, "AUTH secret") == ["OK"])
        host.wait(.seconds(2))
        let admitted = (0..<2).map { _ in host.router.admitClient(from: user.address, limit: 2) }
        host.run()
        #expect(admitted == [true, false])
        #expect(silent.isClosed && !user.isClosed)
    }
}
