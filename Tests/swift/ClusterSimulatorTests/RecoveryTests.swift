// Point-in-time recovery and unsafe quorum recovery in the simulator.

import AdminAPI
import ControllerCore
import KVBase
import RESP
import SimulatedHosts
import Testing

@testable import ClusterSimulator

@Suite struct RecoveryTests {
    /// Returns the digest of the run.
    private func restoreWriteThatIsNotUploadedYet() throws -> UInt64 {
        let directory = ScratchDirectory()
        defer { directory.remove() }
        let backup = ["data-backup.to": directory.subdirectory("backup")]
        let cluster = SimulatedCluster(
            ClusterConfiguration(nodeSettings: backup, controllerSettings: backup), in: directory)
        defer { cluster.shutDown() }
        try cluster.start()
        try cluster.admin(API.CreateTable(name: "t"))
        try cluster.run(for: .seconds(3))
        let recoveryPoint = try #require(cluster.redis("KV.PUT", "t", "k", "old").text)
        try cluster.redis("KV.PUT", "t", "k", "new")
        let job = try cluster.admin(
            API.PlanTableRestore(table: "t", name: "copy", at: recoveryPoint)
        ).job
        var polls = 0
        try cluster.waitUntilResolved {
            polls += 1
            return try cluster.admin(API.ShowDataBackupJob(job: job)).state == "running"
                ? "planning" : nil
        }
        #expect(polls > 5, "planning must have waited for the upload")
        let restore = try #require(cluster.admin(API.RestoreTable(job: job)).operation)
        #expect(try cluster.waitForOperation(OperationID(restore.id)).step == .done)
        #expect(try cluster.redis("HGET", "copy", "k").text == "old")
        return cluster.world.digest
    }

    @Test func restoreWaitsForUploadAndRepeatsExactly() throws {
        #expect(try restoreWriteThatIsNotUploadedYet() == restoreWriteThatIsNotUploadedYet())
    }

    @Test func recordLostDuringUnsafeRecoveryIsDetected() throws {
        var configuration = ClusterConfiguration()
        configuration.controllerOptions.shortDelays = true
        let cluster = try SimulatedCluster.start(configuration)
        defer { cluster.shutDown() }
        try cluster.admin(API.CreateTable(name: "t"))
        try cluster.redis("HSET", "t", "k", "v")
        let connection = cluster.connect()
        // The check notes the records after 10 s. A later deletion looks like a loss.
        cluster.world.schedule(after: .milliseconds(10_001)) {
            connection.send([["HDEL", "t", "k"]]) { _ in }
        }
        var random = SeededRandom(seed: 1)
        let failure = #expect(throws: ClusterFailure.self) {
            try UnsafeRecovery(cluster, Operators(cluster) { _ in nil }).run(&random)
        }
        #expect(failure?.rule == .ownership)
    }
}
