// The restores of `kvsim cluster --backups`, compared with what their clients were told.

import AdminAPI
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts

/// Keeps a `Journal` in database 0, in an unsharded and in a sharded database, and flushes a fourth.
final class BackupCheck {
    private static let sharded = 4
    private static let flushed = 5
    /// Restored databases get the numbers from here on.
    private static let firstRestored = 6
    private static let copiesMax = 3

    /// The backup as a loss of the site would have left it.
    private struct Copy {
        let path: String
        /// `Journal.attempts` of each journal.
        let attempts: [Int]
    }

    private let cluster: SimulatedCluster
    private let admin: BackupOperator
    private let clockSkewMax: Nanoseconds
    private let journals = [0, 3, sharded].map { Journal(database: $0) }
    private var copies: [Copy] = []
    private var pageCount = 0
    private var nextCopyAt = Instant.origin
    private var isWriting = true
    /// Of the pipelines that are running, or waiting for their next round.
    private var connections: [RedisConnection] = []
    private var nextRestored = firstRestored
    /// Every table had a recovery point then, in milliseconds since 1970.
    private var baseline: UInt64 = 0

    init(_ cluster: SimulatedCluster, clockSkewMax: Nanoseconds) throws {
        self.cluster = cluster
        self.clockSkewMax = clockSkewMax
        admin = BackupOperator(cluster)
        try cluster.admin(
            API.CreateTable(name: "_db\(Self.sharded)", partitioning: "SLOT", virtualRanges: 2))
        for journal in journals { try journal.write(Journal.window, on: cluster) }
        try admin.backUp()
        baseline = (cluster.wallClock + clockSkewMax.count) / 1_000_000
        for journal in journals {
            keepSending(every: .milliseconds(150), journal.beginStep) { [unowned cluster] in
                journal.record($0, at: cluster.wallClock)
            }
        }
        keepSending(every: .milliseconds(1_500)) {
            [["SELECT", "\(Self.flushed)"], ["SET", "key", "value"], ["FLUSHDB"]]
        } receive: { _ in
        }
    }

    // MARK: During the disturbances

    /// A site that is lost just after a backup page was stored has pages that are newer than its logs.
    func copyBackupIfItHasNewPages() {
        guard copies.count < Self.copiesMax else { return }
        let count = admin.objects(ofKind: "p").count
        guard count > exchange(&pageCount, with: count), cluster.world.now >= nextCopyAt else {
            return
        }
        nextCopyAt = cluster.world.now + .seconds(3)
        let path = admin.copyBackup(as: "lost-\(copies.count)")
        copies.append(Copy(path: path, attempts: journals.map(\.attempts)))
    }

    func stopWriting() { isWriting = false }

    /// Each pipeline has a connection of its own, to the routers in turn.
    private func keepSending(
        every interval: Nanoseconds, round: Int = 0, _ commands: @escaping () -> [[String]],
        receive: @escaping ([RESPReply]) -> Void
    ) {
        guard isWriting else { return }
        let connection = cluster.connect(router: round % cluster.routers.count)
        connections.append(connection)
        connection.send(commands()) { [weak self, weak connection] replies in
            if let replies { receive(replies) }
            self?.cluster.world.schedule(after: interval) { [weak self] in
                guard let self else { return }
                connection?.close()
                connections.removeAll { $0 === connection }
                keepSending(every: interval, round: round + 1, commands, receive: receive)
            }
        }
    }

    // MARK: Afterwards

    /// `allowsGaps`: some disk lost data, or could not take any.
    func verify(allowsGaps: Bool, _ random: inout SeededRandom) throws {
        try cluster.wait("the journals' last steps") { connections.isEmpty }
        // A sequencer is accepted only once its timestamp has passed.
        try cluster.run(for: clockSkewMax)
        try admin.backUp()
        if !allowsGaps { try expectNoGap() }
        for journal in journals where journal.database != 0 {
            try restoreToSequencer(journal, &random)
        }
        try undoFlush(of: random.pick(Array(journals.dropFirst())))
        for (number, copy) in copies.enumerated() { try restoreSite(copy, number: number) }
    }

    private func expectNoGap() throws {
        let quorumTables = cluster.core?.tables.elements.filter { $0.quorum != nil }.map(\.name)
        for table in try admin.list().tables
        where table.until == 0 && table.since <= baseline
            && quorumTables?.contains(table.name) != true
            && (table.oldest == 0 || table.oldest > baseline)
        {
            try cluster.fail(
                .backup,
                "all disks are intact, but the backup of \(table.name) has a gap that ends "
                    + "\(Int64(table.oldest) - Int64(baseline)) ms after the first backup")
        }
        cluster.recorder.count("restore.gapChecks")
    }

    private func restoreToSequencer(_ journal: Journal, _ random: inout SeededRandom) throws {
        // Points within a crash of all replicas or a gap are refused, which is allowed.
        for _ in 0..<4 {
            let step = random.pick(journal.steps)
            guard let found = try? restore(journal, at: step.sequencer) else {
                if let failure = cluster.recorder.failure { throw failure }
                continue
            }
            guard found == step.number else {
                try cluster.fail(
                    .backup,
                    "\(journal.table) is at step \(found) at a sequencer of step \(step.number)")
            }
            return cluster.recorder.count("restore.sequencer")
        }
    }

    private func undoFlush(of journal: Journal) throws {
        try journal.write(1, on: cluster)
        let connection = cluster.connect()
        defer { connection.close() }
        let replies = try cluster.pipeline(
            [["SELECT", "\(journal.database)"], ["FLUSHDB"]], on: connection)
        guard !replies[1].isError else { return }
        let found = try restore(journal, at: "before-flush")
        guard found == journal.lastAcknowledged else {
            try cluster.fail(
                .backup,
                "\(journal.table) was flushed at step \(journal.lastAcknowledged), but returns at \(found)"
            )
        }
        cluster.recorder.count("restore.flush")
    }

    /// Returns the step that the restored database is at.
    private func restore(_ journal: Journal, at point: String) throws -> Int {
        try admin.restore(journal.table, at: point, as: "_db\(nextRestored)")
        defer { nextRestored += 1 }
        return try Journal.read(database: nextRestored, on: cluster)
    }

    private func restoreSite(_ copy: Copy, number: Int) throws {
        let seed = SeededRandom.mix(cluster.configuration.seed &+ UInt64(number) &+ 1)
        let site = try SimulatedCluster.start(ClusterConfiguration(seed: seed))
        defer { site.shutDown() }
        do {
            let plan = try BackupOperator(site).restoreSite(from: copy.path)
            for (journal, attempts) in zip(journals, copy.attempts) {
                guard let table = plan.tables.first(where: { $0.table == journal.table }) else {
                    if plan.problems.contains(where: { $0.name == journal.table }) { continue }
                    try site.fail(.backup, "\(journal.table) is neither restored nor reported")
                }
                let found = try Journal.read(database: journal.database, on: site)
                let expected = journal.lastAcknowledged(
                    before: table.at * 1_000_000 - clockSkewMax.count)
                guard expected <= found, found <= attempts else {
                    try site.fail(
                        .backup,
                        "\(journal.table) is at step \(found), not \(expected) to \(attempts)"
                    )
                }
                cluster.recorder.count("restore.site")
            }
        } catch {
            try cluster.fail(.backup, "site restore \(number): \(error)")
        }
    }
}
