// The controller's part in restoring a lost cluster.

import KVBase
import SecurityCore
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct SiteRestoreTests {
    private static func cluster() -> ClusterSimulation {
        let simulation = ClusterSimulation(seed: 1)
        simulation.run(for: ClusterSimulation.upgradeTime)
        return simulation
    }

    private static func request(_ name: String) -> RestoreRequest {
        let table = Table(
            id: TableID(1), name: name, partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
        return RestoreRequest(
            records: ArchivedRecords(cluster: 5, table: table.id, recoveryPoint: .zero),
            source: table,
            name: name, keepsID: true)
    }

    private static func verdict(
        _ request: RestoreRequest, _ simulation: ClusterSimulation
    ) throws -> RestoreRehearsal.Verdict {
        var rehearsal = RestoreRehearsal(try #require(simulation.controller), now: simulation.now)
        return rehearsal.start(request)
    }

    @Test func anEmptyKeyspaceIsReplacedAndARepetitionIsRecognized() throws {
        let simulation = Self.cluster()
        simulation.request(1, ControllerSimulationTests.create(Table.keyspace))
        simulation.run(for: .seconds(1))
        var request = Self.request(Table.keyspace)
        #expect(try Self.verdict(request, simulation) != .starts)
        request.replaces = TableID(1)
        #expect(try Self.verdict(request, simulation) == .starts)
        simulation.operate(2, .restoreTable(request))
        simulation.run(for: .seconds(8))
        #expect(simulation.follower.activeTables.map(\.table.id) == [TableID(2)])
        #expect(try Self.verdict(request, simulation) == .restored)
        request.records.recoveryPoint = Sequencer(time: 9, counter: 0, node: NodeID(1))
        #expect(try Self.verdict(request, simulation) != .restored)
    }

    @Test func ordersWaitForSecretsAndReturnReadErrors() throws {
        var work = RestoreRecord(
            records: Self.request("t").records, source: "t", table: TableID(1), bytes: 0)
        (work.location, work.needsSecrets) = ("/backup", true)
        var (sources, outbox) = (RestoreSources(), Outbox())
        func order() -> ErrorCode? {
            sources.order(
                NodeID(1), toRead: ShardID(1), work, of: OperationID(1), &outbox, now: .origin)
            return sources.obstacle(toReading: ShardID(1), work, of: OperationID(1))?.code
        }
        #expect(order() == .unavailable)
        sources.setSecrets(RestoreSource.Secrets(keys: "key"), for: OperationID(1))
        #expect(order() == nil)
        sources.observe(
            CommandOutcome(id: 1, controllerTerm: .none, error: DatabaseError(.damaged, "lost")),
            of: .order(OperationID(1), ShardID(1)))
        #expect(order() == .storageFailed)
        sources.end(OperationID(1))
        #expect(order() == .unavailable)
    }

    @Test func theOperationsOfALargeRestoreOutlastTheHistoryLimit() {
        let records = (UInt32(1)...300).map { id in
            var record = OperationRecord(
                id: OperationID(id), kind: .restoreTable, step: .done, group: .none, old: .nowhere,
                new: .nowhere)
            record.restore = RestoreRecord(
                records: Self.request("t").records, source: "t", table: TableID(id), bytes: 0)
            return record
        }
        var operations = Operations(records, next: 301, now: .origin)
        #expect(operations.removeOldest(cluster: 1, wallClock: 86_400_000).isEmpty)
        #expect(operations.removeOldest(cluster: 1, wallClock: 8 * 86_400_000).count == 101)
    }

    @Test func inheritedRevocationsKeepTheirTimes() throws {
        let (anna, bob) = (Identity(.user, "anna"), Identity(.user, "bob"))
        var security = Security()
        security.revoke(bob, at: 500)
        try security.carryOut(
            .inherit([anna, bob].map { Revocation(identity: $0, through: 100) }), [], at: 900)
        #expect(security.state.isRevoked(anna, issuedAt: 100))
        #expect(!security.state.isRevoked(anna, issuedAt: 101))
        #expect(security.state.isRevoked(bob, issuedAt: 500))
    }
}
