// Restores of databases give a state that existed, for every type of value.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct RestoreTests {
    private static let sharded = 2

    private func start(smallLimits: Bool = false) throws -> SimulatedCluster {
        var configuration = ClusterConfiguration(smallLimits: smallLimits)
        configuration.hasDataBackup = true
        let cluster = try SimulatedCluster.start(configuration)
        try cluster.declareSharded(Self.sharded)
        return cluster
    }

    private func startJournal(_ database: Int, on cluster: SimulatedCluster) throws -> Journal {
        let journal = Journal(database: database)
        try journal.write(Journal.window, on: cluster)
        try BackupOperator(cluster).backUp()
        return journal
    }

    private func withNewSite(_ body: (SimulatedCluster) throws -> Void) throws {
        let site = try SimulatedCluster.start(ClusterConfiguration(seed: 2))
        defer { site.shutDown() }
        try body(site)
    }

    /// While the clocks are behind, all sequencers are ahead of them.
    @Test(arguments: [1, sharded], [false, true])
    func aSequencerSelectsItsWholeProgramAndNoLaterOne(database: Int, clocksAreBehind: Bool) throws
    {
        let cluster = try start()
        defer { cluster.shutDown() }
        let journal = try startJournal(database, on: cluster)
        if clocksAreBehind {
            // The cluster time follows the jump after 10 s.
            for node in cluster.nodes { node.process.clock.wallOffset = -10_000_000_000 }
            try cluster.run(for: .seconds(9))
            try journal.write(1, on: cluster)
            try cluster.run(for: .seconds(4))
        }
        try journal.write(4, on: cluster)
        for node in cluster.nodes { node.process.clock.wallOffset = 0 }
        if clocksAreBehind { try cluster.run(for: .seconds(13)) }
        let step = journal.steps[journal.steps.count - 3]
        try BackupOperator(cluster).restore(journal.table, at: step.sequencer, as: "_db9")
        #expect(try Journal.read(database: 9, on: cluster) == step.number)
    }

    @Test(arguments: [0, 1, sharded])
    func aSiteThatIsLostJustAfterABackupPageReturnsToOnePoint(database: Int) throws {
        let cluster = try start(smallLimits: true)
        defer { cluster.shutDown() }
        let (admin, journal) = (BackupOperator(cluster), try startJournal(database, on: cluster))
        // The uploader counts changes only once it knows the first pages.
        try cluster.run(for: .seconds(25))
        try admin.backUp()
        let (changes, pages) = (admin.objects(ofKind: "c"), admin.objects(ofKind: "p"))
        try journal.write(6, on: cluster)
        try cluster.waitUntilResolved(every: .milliseconds(100)) {
            admin.objects(ofKind: "p").count > pages.count + 1 ? nil : "no new backup pages"
        }
        let newest = admin.objects(ofKind: "p").filter { !pages.contains($0) }
        let path = admin.copyBackup(
            as: "lost",
            without: admin.objects(ofKind: "c").filter { !changes.contains($0) }
                + newest.dropFirst())
        try withNewSite { site in
            let plan = try BackupOperator(site).restoreSite(from: path)
            #expect(plan.problems.map(\.problem) == [])
            #expect(site.shards(of: database).count == (database == Self.sharded ? 4 : 1))
            #expect(try Journal.read(database: database, on: site) == Journal.window)
        }
    }

    @Test(arguments: [0, 1, sharded])
    func skippingAGapRollsBackCollectionsAndNamesThem(database: Int) throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let (admin, journal) = (BackupOperator(cluster), try startJournal(database, on: cluster))
        try cluster.fillList("{j}renamed", database: database)
        try admin.backUp()
        let before = admin.objects(ofKind: "c")
        try journal.write(5, on: cluster)
        try cluster.fillList("{j}in-gap", database: database)
        try admin.backUp()
        let lost = admin.objects(ofKind: "c").filter { !before.contains($0) }
        try journal.write(1, on: cluster)
        try cluster.fillList("{j}after", database: database)
        try cluster.expect(
            "SELECT \(database), RPUSH {j}in-gap x, RENAME {j}renamed {j}new", "OK 301 OK")
        try admin.backUp()
        let path = admin.copyBackup(as: "damaged", without: lost)
        try withNewSite { site in
            let plan = try BackupOperator(site).restoreSite(from: path, skipsGaps: true)
            let state = try Journal.State(database: database, on: site)
            #expect(state.count == journal.lastAcknowledged)
            // In database 0 the hash is still a single record, and so has its latest value.
            let whole = Journal.collections.filter { database == 0 && $0.hasSuffix("hash") }
            #expect(state.wrongCollections(at: Journal.window) == whole)
            let outdated = Journal.collections.filter { !whole.contains($0) } + ["{j}new"]
            #expect(
                Set((plan.incompleteKeys ?? []).map { "\($0.state) \($0.key)" })
                    == Set(outdated.map { "outdated \($0)" } + ["missing {j}in-gap"]))
            // The sweep deletes pages whose first page names the wrong key.
            try site.run(for: .seconds(5))
            try site.expect("SELECT \(database), EXISTS {j}in-gap {j}renamed", "OK 0")
            let lists = try ["{j}new", "{j}after"].map {
                try site.say("SELECT \(database), LRANGE \($0) 0 -1").split(separator: " ").count
            }
            #expect(lists == [301, 301])
        }
    }

    @Test(arguments: [1, sharded])
    func flushesAndDropsAreRecoveryPoints(database: Int) throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let (admin, journal) = (BackupOperator(cluster), try startJournal(database, on: cluster))
        #expect(throws: DatabaseError.self) {
            try admin.plan(journal.table, at: "before-flush", as: "_db9")
        }
        // Each group logs the flush by its own clock.
        for (index, node) in cluster.nodes.enumerated() {
            node.process.clock.wallOffset = Int64(index) * 300_000_000
        }
        let names = (0..<16).map { "key-\($0)" }
        func fill(_ steps: Int) throws {
            try journal.write(steps, on: cluster)
            try cluster.say(
                "SELECT \(database)," + names.map { "SET \($0) \(steps)" }.joined(separator: ","))
        }
        func expect(_ point: String, as number: Int, step: Int, value: Int) throws {
            try admin.restore(journal.table, at: point, as: "_db\(number)")
            #expect(try Journal.read(database: number, on: cluster) == step)
            try cluster.expect(
                "SELECT \(number)," + names.map { "GET \($0)" }.joined(separator: ","),
                "OK" + String(repeating: " \(value)", count: names.count))
        }
        for steps in [3, 2] {
            try fill(steps)
            try cluster.expect("SELECT \(database), FLUSHDB", "OK OK")
        }
        try expect("before-flush", as: 9, step: 2, value: 2)
        try fill(4)
        try cluster.admin(API.DropTable(name: journal.table))
        try expect("before-drop", as: 10, step: 4, value: 4)
        let listed = try #require(try admin.list().deletions)
        #expect(listed.map(\.kind) == ["drop", "flush", "flush"])
        try expect(try #require(listed.last).point, as: 11, step: Journal.window + 3, value: 3)
    }

    @Test func theLastFlushOfAnIdleDatabaseIsFoundWhileItsLeadersClockIsBehind() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let journal = try startJournal(1, on: cluster)
        try cluster.expect("SELECT 1, FLUSHDB", "OK OK")
        try cluster.run(for: .seconds(5))
        for node in cluster.nodes { node.process.clock.wallOffset = -1_000_000_000 }
        try BackupOperator(cluster).restore(journal.table, at: "before-flush", as: "_db9")
        #expect(try Journal.read(database: 9, on: cluster) == Journal.window)
    }

    @Test func theLastFlushIsAwaitedWhileItsLeadersClockIsAhead() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        for node in cluster.nodes { node.process.clock.wallOffset = 4_000_000_000 }
        try cluster.run(for: .seconds(5))
        let journal = try startJournal(1, on: cluster)
        try BackupOperator(cluster).backUp()
        try cluster.expect("SELECT 1, FLUSHDB", "OK OK")
        try BackupOperator(cluster).restore(journal.table, at: "before-flush", as: "_db9")
        #expect(try Journal.read(database: 9, on: cluster) == Journal.window)
    }

    /// The backup has reached the time of every clock, and holds an earlier flush.
    @Test(arguments: [1, sharded])
    func theLastFlushIsAwaitedWhileSequencersAreAheadOfAllClocks(database: Int) throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let (admin, journal) = (BackupOperator(cluster), try startJournal(database, on: cluster))
        // The cluster time follows the jump after 20 s.
        for node in cluster.nodes { node.process.clock.wallOffset = -20_000_000_000 }
        try cluster.run(for: .seconds(18))
        try cluster.expect("SELECT \(database), FLUSHDB, SET between 1", "OK OK OK")
        try admin.backUp()
        try cluster.run(for: .seconds(5))
        for node in cluster.nodes {
            node.process.stallWorkers(prefix: "backup-send", for: .seconds(3))
        }
        try cluster.expect("SELECT \(database), FLUSHDB", "OK OK")
        try admin.restore(journal.table, at: "before-flush", as: "_db9")
        try cluster.expect("SELECT 9, DBSIZE, GET between", "OK 1 1")
    }

    @Test(arguments: ["flush", "move", "create"])
    func aCrashJustAfterAShardCommandLeavesNoGap(command: String) throws {
        let cluster = try start(smallLimits: true)
        defer { cluster.shutDown() }
        let (admin, journal) = (BackupOperator(cluster), try startJournal(1, on: cluster))
        let group = try #require(cluster.shards(of: 1).first).group
        let other = try #require(cluster.shards(of: Self.sharded).first { $0.group != group })
        let first = try #require(journal.steps.last)
        // Nothing is uploaded from here on, while the writes cause checkpoints.
        for node in cluster.nodes {
            node.process.stallWorkers(prefix: "backup-send", for: .seconds(3))
        }
        switch command {
        case "flush": try cluster.expect("SELECT \(Self.sharded), FLUSHDB", "OK OK")
        case "move": try cluster.admin(API.Move(shard: other.id.rawValue, to: "\(group)"))
        default: try cluster.declareSharded(7)
        }
        for _ in 0..<5 {
            try journal.write(1, on: cluster)
            try cluster.run(for: .milliseconds(200))
        }
        for node in cluster.nodes { node.crash() }
        for node in cluster.nodes { node.start() }
        try cluster.waitUntilSettled()
        try admin.backUp()
        let window = try #require(try admin.list().tables.first { $0.name == journal.table })
        #expect(window.oldest <= (Sequencer(first.sequencer)?.time ?? 0) / 1_000_000)
        try admin.restore(journal.table, at: "time:\(window.newest)", as: "_db9")
        #expect(try Journal.read(database: 9, on: cluster) == journal.lastAcknowledged)
    }

    @Test func aRestoredCollectionCanBeCopiedBetweenDatabases() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let journal = try startJournal(1, on: cluster)
        try BackupOperator(cluster).restore(journal.table, at: "ago:0", as: "_db9")
        #expect(try Journal.read(database: 9, on: cluster) == Journal.window)
        let keys = Journal.collections + ["journal{j}count", "journal{j}marker"]
        try cluster.expect(
            "SELECT 9," + keys.map { "COPY \($0) \($0) DB \(Self.sharded)" }.joined(separator: ","),
            "OK" + String(repeating: " 1", count: keys.count))
        #expect(try Journal.read(database: Self.sharded, on: cluster) == Journal.window)
    }
}
