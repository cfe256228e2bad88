// What Prometheus is told to watch.

import KVBase
import Testing

@testable import ControllerRuntime

@Suite struct ScrapeTargetsTests {
    @Test func theFormIsThatOfHTTPDiscovery() {
        let targets = [
            ScrapeTarget(name: "node-1", address: "10.0.0.1:7401", zone: "a"),
            ScrapeTarget(name: "node-2", address: "10.0.0.2:7401"),
        ]
        #expect(
            String(decoding: AdminJSON.encode(targets), as: UTF8.self)
                == #"[{"labels":{"__meta_rangekeeper_zone":"a","instance":"node-1"},"#
                + #""targets":["10.0.0.1:7401"]},"#
                + #"{"labels":{"instance":"node-2"},"targets":["10.0.0.2:7401"]}]"#)
    }

    /// Else nobody would hear that it is down.
    @Test func whoIsGoneStaysATargetForADay() {
        var memory = RecentTargets()
        let start = Instant(nanoseconds: 1)
        let (one, other) = (
            ScrapeTarget(name: "b", address: "h:1"), ScrapeTarget(name: "a", address: "h:2")
        )
        memory.record([one, other], now: start)
        memory.record([ScrapeTarget(name: "a", address: "h:3")], now: start + .seconds(80_000))
        #expect(memory.targets.map(\.address) == ["h:3", "h:1"])
        // One whose address is not known now keeps the one that it had.
        memory.record([ScrapeTarget(name: "a", address: "")], now: start + .seconds(90_000))
        #expect(memory.targets.map(\.address) == ["h:3"])
    }
}
