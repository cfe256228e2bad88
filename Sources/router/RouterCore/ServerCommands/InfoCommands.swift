import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

extension CommandTable {
    static let infoCommands: [CommandDefinition] = [
        .init(
            name: "info", arity: -1, group: .server, access: .allNames,
            syntax: "[section [section ...]]",
            summary: "return statistics of this router"
        ) { $0.infoCommands.reportInfo($1) },
        .init(
            name: "time", arity: 1, group: .server, access: .nothing,
            summary: "return the server time as Unix seconds and microseconds"
        ) { session, _ in
            let time = session.router.host.wallClock / 1_000
            session.pipeline.reply { writer in
                writer.array(count: 2)
                writer.bulk(String(time / 1_000_000))
                writer.bulk(String(time % 1_000_000))
            }
        },
    ]
}

private struct InfoSection: Sendable {
    var name: String
    /// Whether the section is included when INFO is called without section names.
    var isDefault = true
    var countsKeys = false
    var lines: @Sendable (InfoCommands) -> [(String, String)]

    static let all = [
        InfoSection(name: "Server", lines: \.router.serverInfo),
        InfoSection(name: "Clients", lines: \.router.clientsInfo),
        InfoSection(name: "Memory", lines: \.router.memoryInfo),
        InfoSection(name: "Persistence") { _ in
            // What is written is on disks before it is answered.
            [
                ("loading", "0"), ("rdb_changes_since_last_save", "0"),
                ("rdb_bgsave_in_progress", "0"), ("rdb_last_bgsave_status", "ok"),
                ("aof_enabled", "1"), ("aof_rewrite_in_progress", "0"),
                ("aof_last_bgrewrite_status", "ok"), ("aof_last_write_status", "ok"),
            ]
        },
        InfoSection(name: "Stats", lines: \.router.statsInfo),
        InfoSection(name: "Replication") { _ in [("role", "master"), ("connected_slaves", "0")] },
        InfoSection(name: "CPU") { info in
            let usage = info.router.host.processUsage
            return [
                ("used_cpu_sys", decimal(usage.systemTime)),
                ("used_cpu_user", decimal(usage.userTime)),
            ]
        },
        InfoSection(name: "Commandstats", isDefault: false, lines: \.router.commandInfo),
        InfoSection(name: "Errorstats", lines: \.router.errorInfo),
        InfoSection(name: "Cluster") { _ in [("cluster_enabled", "0")] },
        InfoSection(name: "Keyspace", countsKeys: true, lines: \.keyspaceInfo),
    ]

    private static func decimal(_ time: Nanoseconds) -> String {
        fixedPoint(time.count / 1_000, digits: 6)
    }
}

/// Formats a size as Redis does, such as `512B` or `1.50M`.
private func humanSize(_ byteCount: Int) -> String {
    for (shift, unit) in [(40, "T"), (30, "G"), (20, "M"), (10, "K")] where byteCount >> shift > 0 {
        return fixedPoint(UInt64((byteCount * 100 + 1 << (shift - 1)) >> shift), digits: 2) + unit
    }
    return "\(byteCount)B"
}

/// Runs INFO, which reports this router's statistics under the Redis field names that monitoring exporters and client
/// libraries look for.
final class InfoCommands {
    fileprivate let router: Router
    private let connection: Connection
    private let transaction: ClientTransaction
    private let pipeline: Pipeline

    init(_ connection: Connection, _ transaction: ClientTransaction, _ pipeline: Pipeline) {
        router = pipeline.router
        (self.connection, self.transaction, self.pipeline) = (connection, transaction, pipeline)
    }

    /// Returns whether the user may see the key count of a database, which includes keys that the user may not read.
    /// That needs read access to all of the database's keys, or the viewer role, which can also see the count with
    /// `kvctl database list`.
    private func maySeeKeyCount(of database: DatabaseID) -> Bool {
        connection.hasEverywhere(.read, in: database) || connection.has(.viewer)
    }

    /// The lines of INFO keyspace. They list only tables that the user may read, and count a database's other keys only
    /// if `maySeeKeyCount` is true.
    fileprivate var keyspaceInfo: [(String, String)] {
        let tables = connection.readableTables
        var lines = [("tables", String(tables.count))]
        let now = Timestamp(milliseconds: router.host.wallClock / 1_000_000)
        for database in DatabaseID.all {
            let counted =
                maySeeKeyCount(of: database) ? router.keyCounter.keyCount(of: database) : nil
            // Each table is a key, and those are known without a count.
            let count = max(counted?.all ?? 0, database.hasTables ? UInt64(tables.count) : 0)
            guard count > 0 else { continue }
            let expiring = counted?.expiring ?? ExpiringKeys()
            lines.append(
                (
                    "db\(database)",
                    "keys=\(count),expires=\(expiring.count),avg_ttl=\(expiring.averageTTL(at: now))"
                ))
        }
        for database in DatabaseID.all.dropFirst() {
            guard let named = router.core.map.table(of: database) else { continue }
            let sharded = named.table.partitioning.usesSlots ? 1 : 0
            lines.append(("database_\(database)", "sharded=\(sharded),shards=\(named.index.count)"))
        }
        for named in tables.prefix(100) {
            lines.append(
                (
                    "table_\(Self.infoName(named.table.name))",
                    "id=\(named.table.id),partition=\(named.table.partitioning),"
                        + "engine=\(named.table.engine),shards=\(named.index.count)"
                ))
        }
        return lines
    }

    /// Returns a table's name with the separators of INFO percent-encoded, as in `%3A`.
    private static func infoName(_ name: String) -> String {
        var text = ""
        for character in name {
            if ":,=%".contains(character) {
                text += "%" + hex(UInt64(character.asciiValue!), count: 2).uppercased()
            } else {
                text.append(character)
            }
        }
        return text
    }

    fileprivate func reportInfo(_ command: ParsedCommand) {
        let wanted = (1..<command.count).map { command.text($0).lowercased() }
        let isAll = wanted.contains("all") || wanted.contains("everything")
        let isDefault = wanted.isEmpty || wanted.contains("default")
        let sections = InfoSection.all.filter {
            isAll || $0.isDefault && isDefault || wanted.contains($0.name.lowercased())
        }
        let needsCounts =
            sections.contains(where: \.countsKeys) && DatabaseID.all.contains(where: maySeeKeyCount)
        if needsCounts { router.keyCounter.refresh() }
        guard needsCounts, router.keyCounter.isWorthAwaiting, !transaction.isPlanning else {
            let text = infoText(sections)
            return pipeline.reply { $0.bulk(text) }
        }
        let destination = pipeline.destination(pipeline.openSlot(CommandTable.find(command)!), 0)
        pipeline.waitForEarlier()
        router.keyCounter.notify { [weak self] in
            guard let self, pipeline.isWaiting(for: destination) else { return }
            let text = infoText(sections)
            pipeline.finish(destination.slot) { $0.bulk(text) }
        }
    }

    private func infoText(_ sections: [InfoSection]) -> String {
        var text = ""
        for section in sections {
            text += (text.isEmpty ? "" : "\r\n") + "# \(section.name)\r\n"
            for (key, value) in section.lines(self) { text += "\(key):\(value)\r\n" }
        }
        return text
    }
}

extension Router {
    fileprivate var serverInfo: [(String, String)] {
        let process = host.processIdentity
        let uptime = (now - startTime).count / 1_000_000_000
        return [
            ("redis_version", ConnectionCommands.compatibleVersion), ("redis_mode", "standalone"),
            ("server_name", "rangekeeper"), ("rangekeeper_version", process.version),
            ("router_name", settings.name), ("os", "Linux"), ("arch_bits", "64"),
            ("process_id", String(process.processID)), ("run_id", process.runID),
            ("tcp_port", String(host.localAddress.port)), ("uptime_in_seconds", String(uptime)),
            ("uptime_in_days", String(uptime / 86_400)),
        ]
    }

    fileprivate var clientsInfo: [(String, String)] {
        [
            ("connected_clients", String(clients.count)),
            ("maxclients", String(settings.clientsMax)),
            ("blocked_clients", "\(clients.all.count { $0.isBlocked })"),
            ("tracking_clients", "0"),
        ]
    }

    fileprivate var memoryInfo: [(String, String)] {
        let usage = host.processUsage
        let memory = String(usage.residentBytes)
        return [
            ("used_memory", memory), ("used_memory_human", humanSize(usage.residentBytes)),
            ("used_memory_rss", memory), ("used_memory_peak", String(usage.peakBytes)),
            ("used_memory_peak_human", humanSize(usage.peakBytes)),
            ("maxmemory", "0"), ("maxmemory_policy", "noeviction"),
        ]
    }

    fileprivate var statsInfo: [(String, String)] {
        let counters = core.counters
        let errors = errorStatistics.totals.reduce(0) { $0 + $1.count }
        return [
            ("total_connections_received", String(statistics.acceptedClients)),
            ("rejected_connections", String(statistics.refusedClients)),
            ("total_commands_processed", String(statistics.commandCount)),
            ("total_net_input_bytes", String(statistics.receivedBytes)),
            ("total_net_output_bytes", String(statistics.sentBytes)),
            ("total_error_replies", String(errors)), ("evicted_keys", "0"),
            ("operations_submitted", String(counters.submitted)),
            ("operations_sent", String(counters.sent)), ("frames_sent", String(counters.frames)),
            ("operations_pending", String(core.pendingOperations)),
            ("map_revision", core.map.revision.mapText),
        ]
    }

    /// The lines of INFO commandstats: one for each command that has been called or rejected.
    fileprivate var commandInfo: [(String, String)] {
        let lines = CommandTable.ids
            .map { (name: $0.definition.spec.name, totals: commandStatistics[$0]) }
            .filter { $0.totals.calls + $0.totals.rejected > 0 }
        return lines.map { name, totals in
            let took = totals.time.count / 1_000
            let average = fixedPoint(took * 100 / max(1, totals.calls), digits: 2)
            return (
                "cmdstat_\(name)",
                "calls=\(totals.calls),usec=\(took),usec_per_call=\(average),"
                    + "rejected_calls=\(totals.rejected),failed_calls=\(totals.failed)"
            )
        }
    }

    fileprivate var errorInfo: [(String, String)] {
        errorStatistics.totals.map { ("errorstat_\($0.word)", "count=\($0.count)") }
    }
}
