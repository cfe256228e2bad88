// Clients on other hosts need credentials, unless the operator has opened the cluster.

import KVBase
import SecurityCore
import Testing

@testable import RouterCore

@Suite struct RemoteClientTests {
    private static let everything = [AccessRule(GlobPattern(Bytes("*".utf8)), .all)]
    private static let app = User(name: "app", passwords: [Bytes("one".utf8)], rules: everything)

    @Test(arguments: [SecurityMode.open, .accept], [false, true])
    func noWayToBeAnonymousWorksFromAnotherHost(mode: SecurityMode, hasDefaultUser: Bool) {
        let host = TestHost()
        let remote = host.connect { $0.isLocal = false }
        #expect(host.exchange(remote, "GET a") == ["-NOAUTH"])
        // A change of the users reevaluates connected clients.
        let users = hasDefaultUser ? [User(name: "default", rules: Self.everything)] : []
        host.router.setSecurity(
            SecurityState(number: 1, mode: mode, users: users), formerAuthorities: [])
        for login in [
            "PING", "AUTH default any", "AUTH anyone any", "HELLO 2 AUTH default any", "RESET",
        ] {
            #expect(host.exchange(remote, login, "GET a").last == "-NOAUTH", "\(login)")
        }
        #expect(host.exchange(host.connect(), "GET a") == ["nil"])
    }

    @Test func credentialsWorkFromAnotherHost() {
        let host = TestHost { $0.password = Bytes("secret".utf8) }
        host.router.setSecurity(SecurityState(number: 1, users: [Self.app]), formerAuthorities: [])
        for login in ["AUTH secret", "AUTH app one"] {
            let remote = host.connect { $0.isLocal = false }
            #expect(host.exchange(remote, login, "GET a") == ["OK", "nil"])
        }
    }

    @Test func anOpenRouterAdmitsOtherHostsUntilAuthenticationIsRequired() {
        let host = TestHost { $0.isOpenToOtherHosts = true }
        let remote = host.connect { $0.isLocal = false }
        #expect(host.exchange(remote, "GET a") == ["nil"])
        host.router.setSecurity(SecurityState(number: 1, mode: .require), formerAuthorities: [])
        #expect(host.exchange(remote, "GET a") == ["-NOAUTH"])
    }
}
