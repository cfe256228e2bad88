// The active controller is killed before and after every step of a metadata migration.

import KVBase
import MetadataCore
import Testing

@testable import ControllerCore

@Suite(.serialized, .enabled(if: EtcdServer.isInstalled, "etcd is not installed (make deps)"))
struct MigrationCrashTests {
    private static let start = ["check", "check", "check", "report", "freeze", "read"]
    private static let end = ["backup", "backup", "commit", "record", "settle", "activate"]
    private static let toEtcd = start + ["revoke", "copy partly", "copy"] + end
    private static let toEmbedded = start + ["digest", "prepare", "prepare", "prepare"] + end

    @Test(arguments: 0...toEtcd.count)
    func toEtcdSurvivesACrash(afterSteps count: Int) throws {
        try crash(from: .embedded, to: .etcd, Self.toEtcd, after: count)
    }

    @Test(arguments: 0...toEmbedded.count)
    func toEmbeddedSurvivesACrash(afterSteps count: Int) throws {
        try crash(from: .etcd, to: .embedded, Self.toEmbedded, after: count)
    }

    private func crash(
        from source: MetadataBackendKind, to target: MetadataBackendKind, _ steps: [String],
        after count: Int
    ) throws {
        let cluster = try MigratingCluster(on: source)
        cluster.startMigration(to: target, on: "c1")
        for name in steps.prefix(count) {
            try #require(cluster.pending.first?.name == name)
            try cluster.runStep()
        }
        let inFlight = cluster.crash()
        #expect(inFlight?.name == steps.dropFirst(count).first)

        // The survivors continue on the backend that the marker selects.
        let backend = steps.prefix(count).contains("commit") ? target : source
        #expect(try ["c2", "c3"].map(cluster.recover) == [backend, backend])
        try #require(cluster.openBackends() == [backend])
        let takeover = MetadataChange.put(key: StoreKey.term, value: [2], lease: .none)
        try cluster.commit(.init(changes: [takeover, .put("test/without", "")]), to: backend)
        if let inFlight, inFlight.name == "commit" {
            #expect(throws: (any Error).self, "a late marker is fenced") { try inFlight.run() }
        }
        #expect(try cluster.recover("c1") == backend)
        try cluster.commit(.init(changes: [.put("test/with", "")]), to: backend)

        if backend == source {
            cluster.startMigration(to: target, on: "c2")
            while !cluster.pending.isEmpty { try cluster.runStep() }
        }
        #expect(try MigratingCluster.names.map(cluster.recover) == [target, target, target])
        try #require(cluster.openBackends() == [target])
        let state = try cluster.state(in: target)
        let keys = state.range(prefix: Bytes("test/".utf8)).map(\.key)
        #expect(keys == ["test/before", "test/with", "test/without"].map { Bytes($0.utf8) })
        #expect(state.revision == Revision(4), "three writes and one marker")
        #expect(state.get(StoreKey.term)?.value == [2])
        let move = try #require(try state.move())
        #expect(move.id == (backend == source ? 2 : 1))
        #expect(state.get(StoreKey.auditHead)?.modRevision == move.revision)
        #expect(cluster.backedUp.next() == move.revision, "the backup has no gap")
    }
}
