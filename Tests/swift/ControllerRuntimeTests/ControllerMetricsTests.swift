// What a controller says of itself in one line.

import Metrics
import TestKit
import Testing

@testable import ControllerRuntime

@Suite struct ControllerMetricsTests {
    /// One that stands by with a full disk could not take over.
    @Test func whoCouldNotTakeOverIsNotReadyAndSaysWhy() {
        let registry = MetricsRegistry()
        let (metrics, quorum) = (ControllerMetrics(registry), MetadataRaftMetrics(registry))
        #expect(Golden.mismatch(metrics.unreadiness(obstacle: nil), "no active controller") == nil)
        metrics.hasLeader.set(1)
        #expect(metrics.unreadiness(obstacle: nil) == nil)
        #expect(metrics.unreadiness(obstacle: "no room") == "no room")
        #expect(Golden.mismatch(metrics.sentence(quorum, obstacle: "no room"), "obstacle") == nil)
        metrics.isServing.set(1)
        #expect(metrics.unreadiness(obstacle: "no room") == nil)
    }
}
