// Tests run many clusters in one process, and a run restarts daemons many times.

import EventLoop
import KVBase
import SimulatedHosts
import Testing
import Threads

@testable import ClusterSimulator

@Suite struct LeakTests {
    /// Nearly every object of a daemon leads to its loop, and every loop to the world.
    private struct Incarnation {
        weak var loop: EventLoop?
        weak var world: World?
    }

    @Test(arguments: [1, 4] as [UInt64]) func aRunFreesItsDaemonsAndItsWorld(seed: UInt64) {
        var seen: [String: Incarnation] = [:]
        _ = SeededRun.run(
            ClusterOptions(seed: seed, seconds: 3, kinds: Disturbance.ordinary, revives: true)
        ) { _ in
            guard let process = Host.virtual as? SimulatedProcess, process.isRunning else { return }
            seen["\(process.name)/\(process.incarnation)"] = Incarnation(
                loop: process.loop, world: process.world)
        }
        let leaked = seen.filter { $0.value.loop != nil }.keys.sorted()
        let isWorldFreed = seen.values.allSatisfy { $0.world == nil }
        #expect(seen.keys.contains { $0.hasSuffix("/2") })
        #expect(leaked == [])
        #expect(isWorldFreed)
    }
}
