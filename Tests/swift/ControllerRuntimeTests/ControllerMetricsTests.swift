// What a controller says of itself in one line.

import ControllerCore
import KVBase
import Metrics
import ShardCore
import TestKit
import Testing

@testable import ControllerRuntime

@Suite struct ControllerMetricsTests {
    /// Each takeover builds a new core, whose totals start at 0.
    @Test func countersKeepRisingAfterASecondTakeover() throws {
        let metrics = ControllerMetrics(MetricsRegistry())
        for count in [5, 2] {
            var controller = try Controller(
                settings: ControllerSettings(name: "c1"),
                snapshot: MetadataSnapshot(revision: .none, records: []), lease: LeaseID(1),
                clusterCandidate: 1, now: .origin)
            var effects = ControllerEffects()
            let unknown = NodeHeartbeat(
                node: NodeID(1), incarnation: 1, sequence: 1, mapRevision: .none, loopDelay: .zero,
                disks: [], replicas: [], shards: [])
            for _ in 0..<count {
                controller.step(.heartbeat(ConnectionID(1), unknown), now: .origin, into: &effects)
            }
            metrics.update(controller, progress: [:], now: .origin, wallClock: 0)
        }
        #expect(metrics.heartbeatsIgnored.value == 7)
    }

    /// Dashboards add up the counters of all controllers.
    @Test func operationsThatEndedUnderAnotherControllerAreNotCounted() {
        let registry = MetricsRegistry()
        let metrics = OperationMetrics(registry, shownBy: MetricsSwitch())
        let splits = [1, 2, 3, 4].map { id in
            OperationRecord(
                restored: OperationID(id), kind: .split, step: .done, origin: "operator",
                reason: "", at: 1)
        }
        metrics.didTakeOver(finished: [])
        metrics.count(finished: Array(splits[..<1]))
        metrics.didTakeOver(finished: Array(splits[..<3]))
        metrics.count(finished: splits)
        metrics.count(finished: splits)
        let lines = String(decoding: registry.render(), as: UTF8.self).split(separator: "\n")
        #expect(lines.contains(#"kvcontroller_operations_total{kind="split",result="done"} 2"#))
    }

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
