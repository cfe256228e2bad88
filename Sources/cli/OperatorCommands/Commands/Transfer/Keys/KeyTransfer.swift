// Copies keys from a source to a file or to the cluster, and reports the result.

import AdminAPI
import KVBase
import Quantities
import RecordFiles

struct KeyTransfer {
    struct Pass {
        var keys = 0
        var omitted: [String] = []

        var exitCode: ExitCode { omitted.isEmpty ? .ok : .unhealthy }
    }

    static let restrictionNote = "the pattern applies only to keys that your user may read"
    private static let bufferBytes = 256 << 10

    private let source: any KeySource
    private let invocation: Invocation

    init(_ source: any KeySource, _ invocation: Invocation) {
        self.source = source
        self.invocation = invocation
    }

    /// Writes all keys to `file`, and returns `.unhealthy` if the export is incomplete. `isNamed` means that `file` is
    /// a regular file, so standard output is free for a summary.
    func export(to file: OutputFile, isNamed: Bool) throws(Failure) -> ExitCode {
        var buffer: Bytes = []
        var isReaderGone = false
        var partial = KeyFindings()
        var writer = KeyFileWriter()
        func flush() throws(Failure) {
            isReaderGone = !(try file.write(exchange(&buffer, with: [])))
            if isReaderGone { throw Failure(.interrupted, "the output was closed") }
        }
        let pass: Pass
        do throws(Failure) {
            // At once, so that the reader of a pipe can tell a failed export from an empty one.
            writer.begin(&buffer)
            try flush()
            pass = try read("exports", isShown: isNamed || !Terminal.outputIsTTY) {
                (entry) throws(Failure) in
                // An import would refuse the whole file.
                guard !entry.fields.contains(where: { $0.name == KeyWrites.marker }) else {
                    throw Failure(
                        key: entry.key,
                        "its import is unfinished; repeat that import, or delete the key")
                }
                if case .stream(_, nil) = entry.content, !entry.hasMore {
                    partial.add(entry.key, "stream-history", "the last ID and counters of a stream")
                }
                writer.append(entry, to: &buffer)
                if buffer.count >= Self.bufferBytes { try flush() }
            }
            writer.finish(&buffer)
            try flush()
            try file.finish()
        } catch {
            file.discard()
            // As in `kvctl keys export '*' | head`.
            guard isReaderGone else { throw error }
            return .ok
        }
        if pass.keys == 0, pass.omitted.isEmpty {
            let database = try invocation.keyDatabase()
            Terminal.say("the export is empty: no key of database \(database) matches the pattern")
        }
        report(
            pass, isNamed ? "\(Quantity.of(pass.keys, "key")), \(Quantity.bytes(file.bytes))" : nil,
            ["bytes": .count(file.bytes), "missing": partial.json])
        guard partial.count > 0 else { return pass.exitCode }
        Terminal.say(
            "the export is incomplete, because routers and nodes before release 0.5 lack XINFO STREAM"
        )
        for line in partial.lines("missing") { Terminal.say(line) }
        return .unhealthy
    }

    /// Writes all keys to the cluster, after a dry run if `checksFirst` is set. `recoveryPoint` returns the point in
    /// time that is being restored, or nil if the source is not a backup.
    func load(checksFirst: Bool, recoveryPoint: () -> String?) throws(Failure) -> ExitCode {
        let connection = try KeyspaceConnection(Cluster(invocation), invocation.keyDatabase())
        func run(isDryRun: Bool) throws(Failure) -> (Pass, KeyLoader.Counts) {
            let (pass, counts) = try write(
                to: connection, isDryRun: isDryRun, recoveryPoint: recoveryPoint)
            // An empty file is a valid export, but a pattern that selects nothing is probably a mistake.
            let isRestore = recoveryPoint() != nil
            if pass.keys == 0, pass.omitted.isEmpty, isRestore || invocation.has("match") {
                guard isRestore else {
                    throw Failure(.refused, "no key in the input matches --match")
                }
                throw Failure(
                    .refused,
                    "no key of database \(connection.database) matched the pattern at that recovery point; "
                        + "kvctl backup points shows the others")
            }
            return (pass, counts)
        }
        let isDryRun = invocation.has("dry-run")
        if checksFirst, !isDryRun { _ = try run(isDryRun: true) }
        let (pass, counts) = try run(isDryRun: isDryRun)
        for line in counts.keptNames.lines("kept") { Terminal.say(line) }
        var json = Self.json(counts)
        json["moment"] = recoveryPoint().map(JSONValue.string)
        let lead = (isDryRun ? "dry run, " : "") + Quantity.of(pass.keys, "key")
        report(pass, "\(lead): \(Self.text(counts))", json)
        return pass.exitCode
    }

    /// Reads the source once, and writes its keys or checks that they could be written.
    func write(
        to connection: KeyspaceConnection, isDryRun: Bool, recoveryPoint: () -> String? = { nil }
    ) throws(Failure) -> (Pass, KeyLoader.Counts) {
        let loader = try KeyLoader(
            connection, prefix: Bytes((invocation.string("prefix") ?? "").utf8),
            replaces: invocation.has("replace"), isDryRun: isDryRun)
        do throws(Failure) {
            let pass = try read(
                isDryRun ? "checks" : "writes", isShown: true, withdraw: loader.withdraw, loader.add
            )
            try loader.flush()
            return (pass, loader.counts)
        } catch {
            let state =
                isDryRun ? "nothing was written" : Self.progress(of: loader, recoveryPoint())
            throw Failure(error.code, "\(error.message)\n\(state)")
        }
    }

    /// Passes each entry of the source to `consume`, with a progress line labeled `verb` if `isShown`. `withdraw` is
    /// called when the source cancels a partly read key.
    @discardableResult
    func read(
        _ verb: String, isShown: Bool, withdraw: () -> Void = {},
        _ consume: (KeyEntry) throws(Failure) -> Void
    ) throws(Failure) -> Pass {
        var progress = TransferProgress(verb, isShown: isShown)
        defer { progress.end() }
        var pass = Pass()
        var (records, bytes) = (0, 0)
        try source.read { (item) throws(Failure) in
            switch item {
            case .entry(let entry):
                try consume(entry)
                if !entry.hasMore { pass.keys += 1 }
                records += max(1, entry.content.count)
                bytes += entry.byteCount
                try progress.show(records: records, bytes: bytes, part: nil)
            case .omitted(let table):
                guard invocation.has("incomplete") else {
                    throw Failure(
                        .refused,
                        "the pattern matches table \(table), which has options that a Redis hash lacks. Copy it with "
                            + "kvctl table export or kvctl table restore; --incomplete leaves out such tables"
                    )
                }
                pass.omitted.append(table)
            case .foreign(let key, let type):
                throw Failure(key: key, "this kvctl does not know the type \(type)")
            case .withdrawn: withdraw()
            }
        }
        return pass
    }

    private func report(_ pass: Pass, _ summary: String?, _ fields: [String: JSONValue]) {
        if !pass.omitted.isEmpty {
            Terminal.say(
                "tables with options were left out: " + pass.omitted.joined(separator: ", "))
        }
        guard let summary else { return }
        var json = fields
        json["keys"] = .count(pass.keys)
        json["omitted"] = .texts(pass.omitted)
        invocation.output.print(JSONValue.object(json), line: summary)
    }

    static func json(_ counts: KeyLoader.Counts) -> [String: JSONValue] {
        [
            "created": counts.created, "replaced": counts.replaced, "kept": counts.kept,
            "expired": counts.expired, "expiredFields": counts.expiredFields,
        ].mapValues { JSONValue.count($0) }
    }

    static func text(_ counts: KeyLoader.Counts) -> String {
        let text = [
            (counts.created, "created"), (counts.replaced, "replaced"), (counts.kept, "kept"),
            (counts.expired, "expired"),
        ].map { "\(Quantity.grouped($0.0)) \($0.1)" }.joined(separator: ", ")
        guard counts.expiredFields > 0 else { return text }
        return "\(text); \(Quantity.of(counts.expiredFields, "hash field")) expired"
    }

    private static func progress(of loader: KeyLoader, _ recoveryPoint: String?) -> String {
        var lines = ["keys so far: \(text(loader.counts))"]
        if let key = loader.unfinished { lines.append(Failure(key: key, "partly written").message) }
        lines.append(
            "to write the rest, run the command again"
                + (recoveryPoint.map { " with --at \($0)" } ?? ""))
        return lines.joined(separator: "\n")
    }
}
