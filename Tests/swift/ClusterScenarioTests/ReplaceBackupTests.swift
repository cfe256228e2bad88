// Replacing every replica of a group in quick succession keeps all recovery points of the data backup.

import AdminAPI
import ClusterSimulator
import ControllerCore
import Glibc
import KVBase
import ShardCore
import Testing

@Suite struct ReplaceBackupTests {
    /// A table whose new replicas need a snapshot, with a backup that is up to date.
    private struct Setup {
        let cluster: TestCluster
        let table: ModelTable
        let backup: BackupOperator
        let members: Members

        init(nodes: Int) throws {
            cluster = try TestCluster(
                nodes: nodes, spares: nodes, groups: 1, hasBackup: true, nodeSettings: .shortLog())
            table = try ModelTable(cluster)
            backup = BackupOperator(cluster.simulation)
            try table.fill(10, valueBytes: 100)
            try backup.backUp()
            // The backup releases the log every ten seconds, and the next checkpoint truncates it.
            try cluster.run(for: .seconds(11))
            try table.fill(10, valueBytes: 40_000, prefix: "large")
            try cluster.waitForLogTruncation()
            members = try cluster.members()
        }

        /// Changes the table, and returns a recovery point in the middle of the changes with the records at that point.
        func write() throws -> (point: String, records: Records) {
            try table.fill(10, valueBytes: 100)
            try cluster.run(for: .milliseconds(20))
            let state = ("time:\(cluster.simulation.wallClock / 1_000_000)", table.records)
            try cluster.run(for: .milliseconds(20))
            try table.fill(10, valueBytes: 100)
            return state
        }

        func whileDestinationIsUnreachable<Result>(_ body: () throws -> Result) throws -> Result {
            let path = cluster.simulation.directory.path + "/backup"
            // A file in its place keeps the nodes from creating the directory again.
            try #require(rename(path, path + "-away") == 0 && close(creat(path, 0o600)) == 0)
            let result = try body()
            try #require(unlink(path) == 0 && rename(path + "-away", path) == 0)
            return result
        }

        /// Replaces the replicas on these nodes, and returns the last replacement while its replica catches up.
        func replace(_ names: [String]) throws -> TrackedOperation {
            let requests = zip(names, cluster.nodeNames.filter { !members.all.contains($0) })
                .map { API.Replace(node: $0, group: members.group, with: $1) }
            for request in requests.dropLast() { try cluster.complete(request) }
            return try cluster.begin(requests[requests.count - 1], until: .catchingUp)
        }

        func expectRestore(of state: (point: String, records: Records)) throws {
            for name in try cluster.members().all where !members.all.contains(name) {
                try #require(!cluster.logged(.snapshotInstalled, by: name).isEmpty)
            }
            try backup.backUp()
            try backup.restore("t", at: state.point, as: "restored")
            try expectEqual(cluster.records(of: "restored"), state.records)
        }
    }

    @Test func allReplicasAreReplacedBetweenTwoUploads() throws {
        let setup = try Setup(nodes: 3)
        try setup.cluster.set("data-backup.interval", "30s")
        try setup.cluster.run(for: .seconds(2))
        let state = try setup.write()
        let began = setup.cluster.simulation.wallClock
        try setup.replace(setup.members.all).waitForEnd()
        // The wait shortens the interval.
        #expect(setup.cluster.simulation.wallClock - began < Nanoseconds.seconds(15).count)
        try setup.expectRestore(of: state)
    }

    @Test(arguments: [1, 3])
    func theLastReplacementWaitsForAnUnreachableDestination(nodes: Int) throws {
        let setup = try Setup(nodes: nodes)
        let (state, last) = try setup.whileDestinationIsUnreachable {
            let (state, last) = (try setup.write(), try setup.replace(setup.members.all))
            try setup.cluster.run(for: .seconds(4))
            #expect(try last.step == .catchingUp && !last.view().note.isEmpty)
            return (state, last)
        }
        try last.waitForEnd()
        try setup.expectRestore(of: state)
    }

    @Test func aLaggingFollowerDoesNotEndTheWait() throws {
        let setup = try Setup(nodes: 3)
        let (simulation, members) = (setup.cluster.simulation, setup.members)
        let (state, last) = try setup.whileDestinationIsUnreachable {
            // The follower receives no entries, but still reports to the controller.
            let lagging = try #require(simulation.node(named: members.followers[0]))
            for node in simulation.nodes { simulation.block(from: node, to: lagging) }
            let state = try setup.write()
            let last = try setup.replace([members.followers[1], members.leader])
            try setup.cluster.run(for: .seconds(4))
            #expect(try last.step == .catchingUp && last.view().note.contains("data backup"))
            simulation.healNetwork()
            return (state, last)
        }
        try last.waitForEnd()
        try setup.expectRestore(of: state)
    }
}
