// What a controller says of itself in one line.

import Metrics
import Testing

@testable import ControllerRuntime

@Suite struct ControllerMetricsTests {
    /// One that stands by with a full disk could not take over.
    @Test func whoCouldNotTakeOverIsNotReadyAndSaysWhy() {
        let registry = MetricsRegistry()
        let (metrics, quorum) = (ControllerMetrics(registry), MetadataRaftMetrics(registry))
        #expect(metrics.unreadiness(obstacle: nil) == "no active controller is known")
        metrics.hasLeader.set(1)
        #expect(metrics.unreadiness(obstacle: nil) == nil)
        #expect(metrics.unreadiness(obstacle: "no room") == "no room")
        #expect(metrics.sentence(quorum, obstacle: "no room") == "cannot become active: no room")
        metrics.isServing.set(1)
        #expect(metrics.unreadiness(obstacle: "no room") == nil)
    }
}
