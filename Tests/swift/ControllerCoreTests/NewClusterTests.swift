// What a controller stores when it finds the metadata empty.

import KVBase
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

    @Test func anOlderNodeIsRefusedWithTheRemedy() throws {
        let bench = try ControllerBench(newCluster: NewCluster())
        var registration = ControllerBench.registration("a")
        registration.formatVersions.highest = FormatVersion.sixth.rawValue
        var messages: [String] = []
        for case .reject(_, let error) in bench.step(.register(ConnectionID(1), registration)) {
            messages.append(error.message)
        }
        #expect(messages.count == 1)
        #expect(messages.first?.hasPrefix("a supports format versions up to 6, but") == true)
        #expect(messages.first?.hasSuffix("install a newer version for it") == true)
    }

    @Test func anExistingClusterKeepsItsFormatVersion() throws {
        var store = try ControllerBench(newCluster: NewCluster(formatVersion: .fifth)).store
        store.endLease()
        let bench = try ControllerBench(store: store, newCluster: NewCluster())
        bench.step(.clock(1_800_000_000_000))
        bench.advanceUpgrade()
        #expect(bench.controller.formatVersion == .fifth)
        #expect(bench.controller.formatUpgrade.phase(isHeld: false) == .waiting)
    }

    @Test func aLowerInitialVersionCanBeHeld() throws {
        let bench = try ControllerBench(newCluster: NewCluster(formatVersion: .first))
        bench.step(.clock(1_800_000_000_000))
        bench.step(.operationRequest(RequestID(1), .configure(name: "upgrade.hold", value: "on")))
        bench.advanceUpgrade()
        #expect(bench.controller.formatUpgrade == FormatUpgrade())
    }
}

extension SimulatedStore {
    /// The metadata of a cluster that release 0.4 has just created.
    static func inInitialUpgrade() -> SimulatedStore {
        var transaction = MetadataTransaction()
        transaction.put(StoreKey.cluster) { $0.write(UInt64(0xC1)) }
        transaction.put(IDAllocators())
        transaction.put(StoreKey.term) {
            $0.write(Term(1))
            $0.write("controller-1")
        }
        transaction.changes.append(
            .put(key: FormatUpgrade.sinceKey, value: Bytes("0,1".utf8), lease: .none))
        var store = SimulatedStore()
        _ = store.commit(transaction)
        return store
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
