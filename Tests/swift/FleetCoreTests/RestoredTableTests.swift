import ControllerCore
import KVBase
import ShardCore
import Testing

@testable import FleetCore

@Suite struct RestoredTableTests {
    /// Simulated nodes have no place for backups: a forecast tells neither of the end of a restore nor of a failure that
    /// the cluster would not see.
    @Test func aRestoreThatIsUnderWayStaysSo() throws {
        let before = SampleCluster.copy(of: SampleCluster.fleet())
        var fleet = try SimulatedFleet(before, paces: .atOnce)
        fleet.begin()
        let source = Table(
            id: TableID(9), name: "gone", partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
        let records = ArchivedRecords(
            cluster: 5, table: source.id,
            recoveryPoint: Sequencer(time: 3, counter: 0, node: NodeID(1)))
        try fleet.ask(
            .restoreTable(RestoreRequest(records: records, source: source, name: "again")))
        fleet.pass(milliseconds: 2_000)
        #expect(fleet.failure == nil)
        #expect(fleet.controller.storedOperations.last?.record.step == .copying)
        let forecast = try Forecaster.forecast(
            Question(), about: SampleCluster.copy(of: fleet), SampleCluster.controllers)
        #expect(!forecast.events.contains { $0.kind == "operation" })
    }
}
