// Router membership: states, replacement, bounds and what is stored.

import KVBase
import Testing

@testable import ControllerCore

/// `RouterMembers` with a clock and a store.
private struct Membership {
    var members = RouterMembers([])
    private(set) var store: [Bytes: Bytes] = [:]
    private(set) var writes = 0
    private var seconds: UInt64 = 100

    var now: Instant { Instant.origin + .seconds(seconds) }
    var states: [RouterMember.State] { members.all.map(\.state) }
    var identities: [RouterIdentity] { members.all.map(\.identity) }

    /// Reports the connected routers once a second.
    mutating func see(_ routers: [RouterIdentity], times: Int = 1, version: String = "1") {
        for _ in 0..<times {
            handle(.connected(routers.map { ConnectedRouter($0, version: version) }))
        }
    }

    mutating func handle(_ event: RouterEvent) {
        seconds += 1
        members.handle(event, now: now, wallClock: seconds * 1_000)
        for change in members.takeChanges().changes {
            writes += 1
            if case .put(let key, let value, _) = change { store[key] = value }
            if case .delete(let key) = change { store[key] = nil }
        }
    }

    mutating func failOver() throws {
        members = RouterMembers(
            try store.map { (StoreKey.number(of: $0.key), try RouterMember(decoding: $0.value)) })
    }

    mutating func remove(_ name: String) -> Bool { (try? members.remove(named: name)) != nil }

    mutating func expire(after seconds: UInt64) -> [RouterIdentity] {
        members.expire(after: .seconds(seconds), now: now).map(\.identity)
    }
}

private func router(_ name: String, _ host: String) -> RouterIdentity {
    RouterIdentity(name: name, resp: "\(host):6379", admin: "\(host):7501")
}

@Suite struct RouterMembersTests {
    private let first = router("a", "10.0.0.1")
    private let second = router("b", "10.0.0.2")

    @Test func aReconnectionWritesNothing() {
        var cluster = Membership()
        cluster.see([first], times: 3)
        cluster.see([], times: 2)
        cluster.see([first], times: 3)
        #expect(cluster.writes == 1)
    }

    @Test func statesTimesAndVersionsSurviveAFailover() throws {
        var cluster = Membership()
        cluster.see([first, second])
        cluster.see([first, second], version: "2")
        try cluster.failOver()
        #expect(cluster.members.all.map(\.version) == ["2", "2"])
        cluster.handle(.stopped(second))
        cluster.see([], times: 6)
        try cluster.failOver()
        cluster.see([], times: 10)
        #expect(cluster.states == [.down, .stopped])
        #expect(cluster.members.all.map(\.since) == [104_000, 103_000])
        cluster.see([first, second])
        #expect(cluster.states == [.up, .up])
    }

    @Test func aNewControllerWaitsLonger() throws {
        var cluster = Membership()
        cluster.see([first, second])
        try cluster.failOver()
        cluster.see([first])
        cluster.see([], times: 3)
        #expect(cluster.states == [.down, .up])
        cluster.see([], times: 2)
        #expect(cluster.states == [.down, .down])
    }

    @Test func routersThatShareANameAreSeparateMembers() {
        var cluster = Membership()
        cluster.see([first])
        cluster.see([first, router("a", "10.0.0.9")])
        cluster.see([first], times: 3)
        #expect(cluster.states == [.up, .down])
        let results = [cluster.remove("a"), cluster.remove("a"), cluster.remove("unknown")]
        #expect(results == [true, false, false])
        cluster.see([first])
        #expect(cluster.identities == [first] && cluster.store.count == 1)
    }

    @Test func aMovedOrRenamedRouterReplacesItsRecord() throws {
        var cluster = Membership()
        for identity in [first, router("a", "10.0.0.2"), second] {
            cluster.see([identity])
            try cluster.failOver()
            #expect(cluster.identities == [identity])
        }
    }

    @Test func equalLoopbackAddressesAreNoRename() {
        var cluster = Membership()
        cluster.see([router("a", "127.0.0.1")])
        cluster.see([router("b", "127.0.0.1")], times: 3)
        #expect(cluster.states == [.down, .up])
    }

    @Test func nothingExpiresDuringAnOutage() {
        var cluster = Membership()
        cluster.see([first, second])
        cluster.see([], times: 20)
        let duringOutage = cluster.expire(after: 10)
        cluster.see([first])
        let afterwards = [0, 60, 10].map { cluster.expire(after: $0) }
        #expect(duringOutage.isEmpty)
        #expect(afterwards == [[], [], [second]])
    }

    @Test func aFullListDropsStoppedRoutersFirst() {
        var cluster = Membership()
        let pods = (0...RouterMembers.countMax).map { router("pod-\($0)", "127.0.0.1") }
        let running = Array(pods.dropLast(3))
        cluster.see([first, second] + running)
        cluster.see([second] + running, times: 3)
        cluster.handle(.stopped(second))
        cluster.see(Array(pods.dropLast(2)))
        #expect(cluster.members.count(.down) == 1 && cluster.members.count(.stopped) == 0)
        cluster.see(pods)
        #expect(cluster.members.count(.up) == RouterMembers.countMax)
        #expect(cluster.store.count == RouterMembers.countMax)
    }
}
