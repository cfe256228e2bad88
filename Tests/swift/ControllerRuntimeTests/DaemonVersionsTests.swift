// Which routers the acting controller waits for before a level rises.

import KVBase
import Testing
import WireProtocol

@testable import ControllerRuntime

@Suite struct DaemonVersionsTests {
    private func router(_ name: String, at port: Int) -> Hello {
        Hello(role: .router, cluster: 1, name: name, addresses: ["10.0.0.1:\(port)"])
    }

    @Test func aRouterAtANewAddressTakesThePlaceOfTheOldOne() {
        var state = DaemonVersions()
        func known(after seconds: UInt64, _ connected: [Hello]) -> [String] {
            state.record(connected, keeping: .seconds(60), now: Instant.origin + .seconds(seconds))
            return state.routers.keys.sorted()
        }
        let (one, other) = (router("a", at: 1), router("b", at: 2))
        #expect(known(after: 0, [one, other]) == ["a 10.0.0.1:1", "b 10.0.0.1:2"])
        #expect(known(after: 30, [other]) == ["a 10.0.0.1:1", "b 10.0.0.1:2"])
        // Two of one name that are both there are two.
        let moved = [router("a", at: 3), router("a", at: 4)]
        #expect(known(after: 40, moved) == ["a 10.0.0.1:3", "a 10.0.0.1:4", "b 10.0.0.1:2"])
        #expect(known(after: 91, []) == ["a 10.0.0.1:3", "a 10.0.0.1:4"])
    }
}
