// `database import`: checks a running Redis server, copies its keys and verifies the copy.

import AdminAPI
import Quantities
import RecordFiles
import ShardCore

struct RedisImport {
    static let flags: [Flag] = [
        .option(
            "from", "REDIS_URL",
            "copy from redis[s]://[USER:PASSWORD@]HOST:PORT[/DB]; without DB, all databases"),
        .option(
            "database", "N", "the database to write to; default: the source's number"),
        .toggle("replace", "overwrite existing keys; by default they are kept"),
        .toggle("incomplete", "leave out what cannot be copied, and exit 5"),
        .option(
            "password-file", "FILE|-",
            "read the source's password from a file; - is standard input"),
        .option("from-ca", "FILE", "CA certificates of a rediss:// source; default: the system's"),
        .option("from-cert", "FILE", "client certificate for a rediss:// source"),
        .option("from-key", "FILE", "private key of --from-cert"),
    ]

    private let invocation: Invocation
    private let source: RedisSource
    private let monitor: SourceMonitor
    private let usage: RedisUsage
    private var databases: [DatabaseImport] = []

    init(_ invocation: Invocation) throws(Failure) {
        self.invocation = invocation
        let chosen = invocation.has("database") ? try invocation.keyDatabase() : nil
        source = try RedisSource(invocation)
        let cluster = try Cluster(invocation)
        let supported = try KeyspaceConnection(cluster, .zero).commandNames()
        monitor = try SourceMonitor(source)
        usage = try RedisUsage(of: source, supported: supported)
        guard let numbers = source.url.database.map({ [$0] }) ?? usage.databases else {
            throw Failure(
                .refused, "the source refuses INFO keyspace: name a database in the URL, such as /0"
            )
        }
        guard chosen == nil || numbers.count <= 1 else {
            throw Failure(
                .refused,
                "the source has keys in databases \(numbers.map(String.init).joined(separator: ", ")): "
                    + "with --database, name one in the URL")
        }
        for number in numbers {
            guard let target = chosen ?? DatabaseID(number) else {
                throw Failure(
                    .refused,
                    "the source has database \(number), and a cluster has 0 to \(DatabaseID.count - 1): "
                        + "import one database at a time, with its number in the URL and --database"
                )
            }
            databases.append(
                DatabaseImport(
                    number, of: source, to: try KeyspaceConnection(cluster, target), invocation))
        }
    }

    func run() throws(Failure) -> ExitCode {
        show(usageLines)
        if let problem = monitor.problem, !invocation.has("incomplete") {
            report(hasCopied: false)
            throw Failure(
                .refused,
                "the source may lack keys or hold outdated ones: \(problem.text)\n"
                    + "nothing was written; --incomplete copies what the source has")
        }
        for database in databases { show(try database.check()) }
        try monitor.confirm()
        let obstacles = databases.reduce(0) { $0 + $1.obstacleCount }
        guard obstacles == 0 || invocation.has("incomplete") else {
            report(hasCopied: false)
            throw Failure(
                .refused,
                "not everything can be copied, so nothing was written; --incomplete leaves out what is listed"
            )
        }
        let success: ExitCode = obstacles == 0 && monitor.problem == nil ? .ok : .unhealthy
        guard !invocation.has("dry-run") else {
            show(["dry run: nothing was written"])
            report(hasCopied: false)
            return success
        }
        for database in databases { show(try database.copy()) }
        let beforeVerification = try monitor.confirm()
        for database in databases { show(try database.verify()) }
        let changes = try sourceChanges(since: beforeVerification)
        report(hasCopied: true, changes: changes)
        var lines = changes.map { "the source changed during the import: " + $0 }
        if databases.contains(where: { $0.mismatchCount > 0 }) {
            let hasKept = databases.contains { $0.counts.kept > 0 }
            lines.append(
                "the cluster differs from the source"
                    + (hasKept ? ", and existing keys were kept" : ""))
        }
        guard !lines.isEmpty else { return success }
        lines.append(
            "the source's writers must be stopped; then run the command again with --replace")
        throw Failure(.failure, lines.joined(separator: "\n"))
    }

    /// Describes changes to the source during the import that comparing values misses, such as deleted keys.
    private func sourceChanges(since beforeVerification: SourceStatus) throws(Failure) -> [String] {
        var counts = try source.keyCounts() ?? [:]
        let status = try monitor.confirm()
        var changes: [String] = []
        for database in databases {
            changes += try database.discrepancies(with: counts.removeValue(forKey: database.number))
        }
        // Other applications may go on writing to the databases that are not imported.
        guard source.url.database == nil else { return changes }
        for (number, count) in counts.sorted(by: { $0.key < $1.key }) {
            changes.append(
                "database \(number) was empty, and now has \(Quantity.of(count.total, "key"))")
        }
        if status.hasWrites(since: beforeVerification) {
            changes.append("clients wrote to it while the copy was verified")
        }
        return changes
    }

    private var usageLines: [String] {
        var lines = ["source: \(source.url.shown)"]
        if let commands = usage.unsupportedCommands {
            lines.append(
                commands.isEmpty
                    ? "all commands in the source's statistics are supported"
                    : "commands in the source's statistics that are not supported:")
            lines += commands.map {
                "  \(TextTable.plain($0.name).uppercased().replacing("|", with: " ")): \(Quantity.of($0.calls, "call"))"
            }
        }
        if let problem = monitor.problem, invocation.has("incomplete") {
            lines.append("the source may be incomplete: \(problem.text)")
        }
        return lines + usage.notes.map { "note: " + $0 }
            + (databases.isEmpty ? ["the source has no keys"] : [])
    }

    private func show(_ lines: [String]) {
        if !invocation.wantsJSON { Terminal.data(lines.joined(separator: "\n")) }
    }

    private func report(hasCopied: Bool, changes: [String] = []) {
        guard invocation.wantsJSON else { return }
        var json: [String: JSONValue] = [
            "source": .string(source.url.shown), "copied": .bool(hasCopied),
            "notes": .texts(usage.notes),
            "databases": .array(databases.map(\.json)),
            "sourceChanges": .texts(changes),
        ]
        json["sourceProblem"] = monitor.problem.map {
            .object(["code": .string($0.rawValue), "text": .string($0.text)])
        }
        json["unsupportedCommands"] = usage.unsupportedCommands.map { commands in
            .array(
                commands.map {
                    .object(["name": .string($0.name), "calls": .count($0.calls)])
                })
        }
        Terminal.data(JSONValue.object(json).encoded(pretty: true))
    }
}
