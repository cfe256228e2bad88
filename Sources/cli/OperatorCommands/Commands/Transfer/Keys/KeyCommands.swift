import KVBase
import RecordFiles

/// Exports, imports and restores Redis keys.
enum KeyCommands {
    private static let keyLoadFlags: [Flag] = [
        Flag.database,
        .toggle("replace", "overwrite existing keys; by default they are kept"),
        .option("prefix", "TEXT", "prepend TEXT to each key"),
        .toggle("dry-run", "run all checks and count the keys, without writing"),
    ]

    private static let keyReadFlags: [Flag] =
        [
            .option(
                "at", "TIME|SEQUENCER",
                "read the backup as of a time with its zone (2026-03-01T12:00:00Z), an age (10m) or a sequencer"
            ),
            .toggle("incomplete", "leave out matching tables that have options, and exit 5"),
        ] + Flag.beforeDeletion

    static let commands: [Command] = [
        Command(
            path: ["keys", "export"],
            summary: "export Redis keys by pattern, with their TTLs",
            details: """
                Writes JSON Lines, to standard output without FILE. .gz and .zst compress it.
                PATTERN is a glob, as for SCAN. Without --at, each key is read at one instant, but not all at the same.
                """,
            positionals: [
                Positional(name: "PATTERN"), Positional(name: "FILE", isRequired: false),
            ],
            flags: keyReadFlags + [
                Flag.database, .toggle("replace", "overwrite FILE once the export is complete"),
            ],
            examples: [
                "keys export 'user:*' users.jsonl.gz --dir /tmp/rk",
                "keys export user:1 --at 10m --dir /tmp/rk",
            ], run: exportKeys),
        Command(
            path: ["keys", "import"],
            summary: "import Redis keys from kvctl keys export",
            details: """
                The whole file is validated before the first key is written; a pipe (-) is streamed.
                After a failure, run the same command again.
                """,
            positionals: [Positional(name: "FILE|-")],
            flags: [.option("match", "PATTERN", "import only the keys that match this glob")]
                + keyLoadFlags,
            examples: [
                "keys import users.jsonl.gz --dry-run --dir /tmp/rk",
                "keys import users.jsonl.gz --match 'user:1*' --replace --dir /tmp/rk",
            ], run: importKeys),
        Command(
            path: ["keys", "restore"],
            summary: "restore Redis keys by pattern to a point in time",
            details: """
                Reads and checks all matching keys in the data backup, then writes them to the live keyspace.
                Keys created since that time are not deleted, and keys that have expired since do not return.
                """,
            positionals: [Positional(name: "PATTERN")], flags: keyReadFlags + keyLoadFlags,
            examples: [
                "keys restore 'user:*' --at 10m --dry-run --dir /tmp/rk",
                "keys restore '*' --database 3 --at 10m --dir /tmp/rk",
                "keys restore '*' --database 3 --before-flush --dir /tmp/rk",
                "keys restore user:1 --at 10m --prefix old: --dir /tmp/rk",
                "keys restore 'cart:*' --at 2026-03-01T12:00:00Z --replace --dir /tmp/rk",
            ], run: restoreKeys),
    ]

    private static func exportKeys(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let pattern = try invocation.glob(invocation.positionals[0])
        let destination = ExportDestination(invocation.argument(1))
        try invocation.require(
            destination.kind.format ?? .jsonl == .jsonl,
            "keys are exported as JSON Lines: name the file NAME.jsonl")
        try destination.checkOverwrite(isAllowed: invocation.has("replace"))
        let source: any KeySource =
            invocation.hasRecoveryPoint
            ? try backedUpKeys(invocation)
            : LiveKeys(
                matching: pattern,
                try KeyspaceConnection(Cluster(invocation), invocation.keyDatabase()))
        if !invocation.hasRecoveryPoint {
            let cluster = try Cluster(invocation)
            if try cluster.mayReadAllKeys(of: invocation.keyDatabase(), at: cluster.router())
                != true
            {
                Terminal.say(KeyTransfer.restrictionNote)
            }
        }
        let file = try destination.open()
        return try KeyTransfer(source, invocation).export(
            to: file, isNamed: destination.target != nil)
    }

    private static func importKeys(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let source = try FileKeys(
            invocation.positionals[0], matching: try invocation.string("match").map(invocation.glob)
        )
        return try KeyTransfer(source, invocation).load(checksFirst: !source.isPipe) { nil }
    }

    private static func restoreKeys(_ invocation: Invocation) throws(Failure) -> ExitCode {
        _ = try invocation.glob(invocation.positionals[0])
        let source = try backedUpKeys(invocation)
        return try KeyTransfer(source, invocation).load(checksFirst: true) { source.recoveryPoint }
    }

    private static func backedUpKeys(_ invocation: Invocation) throws(Failure) -> BackedUpKeys {
        BackedUpKeys(
            matching: invocation.positionals[0], in: try invocation.keyDatabase(),
            at: try invocation.recoveryPoint(),
            try Cluster(invocation))
    }
}

extension Invocation {
    fileprivate func glob(_ text: String) throws(Failure) -> GlobPattern {
        do throws(DatabaseError) { return try GlobPattern(validating: Bytes(text.utf8)) } catch {
            throw usage(error.message)
        }
    }
}
