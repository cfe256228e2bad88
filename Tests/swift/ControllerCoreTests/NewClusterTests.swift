// What a controller stores when it finds the metadata empty.

import KVBase
import SecurityCore
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct NewClusterTests {
    @Test func theFirstTransactionStoresTheHighestFormatVersion() throws {
        let bench = try ControllerBench(newCluster: NewCluster())
        #expect(bench.store.records[StoreKey.formatVersion]?.modRevision == Revision(1))
        #expect(bench.store.durable.formatUpgrade == FormatUpgrade(formatVersion: .highest))
        #expect(bench.controller.formatVersion == .highest)
    }

    @Test func aSecurityStateIsFoundedAboveTheNumbersOfUnstoredOnes() throws {
        #expect(Security.changes(founding: SecurityState()).isEmpty)
        var store = SimulatedStore()
        let changes = Security.changes(founding: SecurityState(number: 1, mode: .require))
        _ = store.commit(MetadataTransaction(changes: changes))
        #expect(store.durable.security.state == SecurityState(number: 3, mode: .require))
    }

    @Test func anOlderNodeIsRefusedWithTheRemedy() throws {
        let bench = try ControllerBench(newCluster: NewCluster())
        var registration = ControllerBench.registration("a")
        registration.formatVersions.highest = FormatVersion.lowest.rawValue
        var messages: [String] = []
        for case .reject(_, let error) in bench.step(.register(ConnectionID(1), registration)) {
            messages.append(error.message)
        }
        #expect(messages.count == 1)
        #expect(messages.first?.hasPrefix("a supports format versions up to 7, but") == true)
        #expect(messages.first?.hasSuffix("install a newer version for it") == true)
    }

    @Test func anExistingClusterKeepsItsFormatVersion() throws {
        var store = try ControllerBench(newCluster: NewCluster(formatVersion: .lowest)).store
        store.endLease()
        let bench = try ControllerBench(store: store, newCluster: NewCluster())
        bench.step(.clock(1_800_000_000_000))
        bench.advanceUpgrade()
        #expect(bench.controller.formatVersion == .lowest)
        #expect(bench.controller.formatUpgrade.phase(isHeld: false) == .waiting)
    }

    @Test func aLowerInitialVersionCanBeHeld() throws {
        let bench = try ControllerBench(newCluster: NewCluster(formatVersion: .lowest))
        bench.step(.clock(1_800_000_000_000))
        bench.step(.operationRequest(RequestID(1), .configure(name: "upgrade.hold", value: "on")))
        bench.advanceUpgrade()
        #expect(bench.controller.formatUpgrade == FormatUpgrade())
    }
}

extension ControllerBench {
    /// Reports this controller as the only daemon, with its copy of the metadata marked.
    func advanceUpgrade() {
        let own = FormatUpgrade.Daemon(
            kind: .controller, name: "controller-1", version: "", formatVersions: .supported(),
            isUp: true, marked: controller.formatUpgrade.closing?.number ?? 0)
        step(.daemons([own]))
    }
}
