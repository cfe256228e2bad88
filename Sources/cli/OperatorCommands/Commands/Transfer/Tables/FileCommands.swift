import KVBase
import RecordFiles
import TextDecoding

/// Declares the import and export of tables, and the import from Redis.
enum FileCommands {
    private static let forms = FieldEncoding.allCases.map(\.rawValue)
    private static let formats = RecordFormat.allCases.map(\.rawValue)

    /// The flags that describe the file, for both import and export.
    private static let formFlags: [Flag] = [
        .option(
            "format", "FORMAT", choices: formats,
            "csv, tsv or jsonl; default: from the file extension"),
        .option("key", "COLUMN", "the column or field with the keys; default: key"),
        .option("value", "COLUMN", "the column or field with the values; default: value"),
        .option(
            "ttl", "COLUMN",
            "the column or field with the expiry time (TTL), in Unix milliseconds; default: expires"
        ),
        .toggle("ignore-ttl", "leave out the expiry times, so that the records never expire"),
        .option("key-as", "FORM", choices: forms, "encoding of keys; default: mixed"),
        .option("value-as", "FORM", choices: forms, "encoding of values; default: mixed"),
    ]

    private static let importDryRunFlag = Flag.toggle(
        "dry-run", "run all checks and show what would be written")

    static let commands: [Command] = [
        Command(
            path: ["table", "export"], summary: "export a table as CSV, TSV or JSON Lines",
            details: """
                Writes to standard output without FILE. FILE appears only once complete; .gz and .zst compress it.
                The last row or line is marked, so that table import refuses a truncated file.
                Encodings: text, base64, hex, or mixed (text, with binary data as data:;base64,AAE=).
                """,
            positionals: [
                Positional(name: "TABLE", kind: .table),
                Positional(name: "FILE", isRequired: false),
            ],
            flags: formFlags + [
                .option("from", "KEY", "first key to export; default: the start of the table"),
                .option("to", "KEY", "end of the key range (exclusive)"),
                .toggle("replace", "overwrite FILE once the export is complete"),
                .toggle("bom", "write a byte order mark, so that Excel detects UTF-8"),
                .toggle(
                    "spreadsheet",
                    "keep formulas, numbers and dates as text, with a leading apostrophe; implies --bom"
                ),
                .toggle(
                    "continue", "resume an interrupted export with the same options"),
            ],
            examples: [
                "table export stocks --dir /tmp/rk",
                "table export stocks stocks.csv.gz --dir /tmp/rk",
                "table export stocks --format jsonl --from A --to C --dir /tmp/rk",
            ],
            run: exportTable),
        Command(
            path: ["table", "import"],
            summary: "import a CSV, TSV or JSON Lines file into a table",
            details: """
                The whole file is validated before the first record is written; a pipe (-) is streamed.
                After a failure, the same command resumes the import. For duplicate keys, the last record wins.
                Encodings: text, base64, hex, or mixed (text, with binary data after data:;base64,).
                To copy the keys of a Redis server, use kvctl database import.
                """,
            positionals: [
                Positional(name: "TABLE", kind: .table), Positional(name: "FILE|-"),
            ],
            flags: formFlags + [
                importDryRunFlag,
                .toggle("restart", "start over instead of resuming an earlier run"),
                .option(
                    "checkpoint", "FILE", "checkpoint file for resuming; default: FILE.import"),
                .option(
                    "separator", "CHARACTER",
                    "column separator; default: one of , ; | or tab, detected from the header"),
                .option(
                    "encoding", "NAME",
                    "encoding of a file without a byte order mark, as iconv --list names it; default: UTF-8"
                ),
                .toggle(
                    "no-header",
                    "the first row is a record; columns are numbered, by default --key 1 --value 2"),
                .option(
                    "quoting", "HOW", choices: ReadingOptions.Quoting.allCases.map(\.rawValue),
                    "csv: quotes enclose fields; none: quotes are data; backslash: escapes of PostgreSQL and MySQL; default: csv, unless ambiguous"
                ),
                .toggle(
                    "spreadsheet", "remove the apostrophes that table export --spreadsheet adds"),
                .toggle("trim", "trim spaces around unquoted fields"),
                .toggle("short-rows", "allow rows to omit trailing empty fields"),
                .option(
                    "line-breaks", "HOW",
                    choices: ReadingOptions.QuotedBreaks.allCases.map(\.rawValue),
                    "quoted CR LF in a file with CR LF line endings: keep it, or convert it to a line feed (lf)"
                ),
            ],
            examples: [
                "table import stocks stocks.csv --dry-run --dir /tmp/rk",
                "table import stocks prices.tsv.gz --key symbol --value price --dir /tmp/rk",
                "table import stocks - --format jsonl --dir /tmp/rk < stocks.jsonl",
                "table import stocks prices.txt --separator ';' --dir /tmp/rk",
                "table import stocks prices.tsv --no-header --quoting none --dir /tmp/rk",
            ],
            run: importFile),
        Command(
            path: ["database", "import"], summary: "copy the keys of a Redis server",
            details: """
                Reports what would not work here, copies the keys with their TTLs, and compares the copy.
                It only reads from the server. Stop the server's writers first.
                The password comes from --password-file, the URL or KVCTL_SOURCE_PASSWORD.
                """,
            flags: RedisImport.flags + [importDryRunFlag],
            examples: [
                "database import --from redis://127.0.0.1:6380 --dry-run --dir /tmp/rk",
                "database import --from redis://127.0.0.1:6380/0 --database 1 --dir /tmp/rk",
                "database import --from rediss://copier@127.0.0.1:6380 --password-file /etc/redis/password --from-ca /etc/redis/ca.pem "
                    + "--from-cert /etc/redis/client.pem --from-key /etc/redis/client.key --dir /tmp/rk",
            ],
            mayContainPassword: true, run: importDatabase),
    ]

    private static func exportTable(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var export = try TableExport(invocation)
        return try export.run()
    }

    private static func importFile(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var work = try TableImport(invocation)
        return try work.run()
    }

    private static func importDatabase(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try invocation.require(
            invocation.has("from"), "--from is missing: the URL of the Redis server")
        return try RedisImport(invocation).run()
    }
}

extension Invocation {
    func columns(hasHeader: Bool = true, defaultDeadline: String? = nil) throws(Failure)
        -> RecordColumns
    {
        var columns = RecordColumns()
        if !hasHeader { (columns.key, columns.value) = ("1", "2") }
        columns.key = string("key") ?? columns.key
        columns.value = string("value") ?? columns.value
        try require(!has("ttl") || !has("ignore-ttl"), "--ttl and --ignore-ttl cannot be combined")
        columns.deadline = string("ttl") ?? defaultDeadline
        let names = [columns.key, columns.value] + [columns.deadline].compactMap { $0 }
        guard Set(names).count == names.count, !names.contains("") else {
            throw usage("--key, --value and --ttl must name different columns")
        }
        try require(
            !names.contains { $0.lowercased() == RecordColumns.endOfExport },
            "the column \(RecordColumns.endOfExport) is reserved")
        try require(
            hasHeader || columns.indices != nil,
            "with --no-header, --key, --value and --ttl take column numbers, from 1")
        return columns
    }

    /// Returns the options for reading a file, from the flags and the file's `name`.
    func readingOptions(name: String) throws(Failure) -> ReadingOptions {
        var options = ReadingOptions()
        options.hasHeader = !has("no-header")
        // A header shows the separator more reliably than the file name.
        let named = FileKind(name: name).format
        options.format = choice("format") ?? (named == .tsv && options.hasHeader ? .csv : named)
        if options.format == .jsonl {
            try reject(["no-header", "quoting", "spreadsheet"], "applies only to CSV and TSV")
        }
        options.quoting = choice("quoting")
        options.isForSpreadsheet = has("spreadsheet")
        options.columns = try columns(hasHeader: options.hasHeader)
        options.keyEncoding = choice("key-as") ?? .mixed
        options.valueEncoding = choice("value-as") ?? .mixed
        options.separator = try separator()
        options.ignoresTTLs = has("ignore-ttl")
        options.encoding = string("encoding") ?? options.encoding
        do throws(TextDecodingError) { _ = try TextDecoder(encoding: options.encoding) } catch {
            throw usage(error.cause)
        }
        options.trims = has("trim")
        options.allowsShortRows = has("short-rows")
        options.quotedBreaks = choice("line-breaks")
        return options
    }

    private func separator() throws(Failure) -> UInt8? {
        guard let text = string("separator") else { return nil }
        if text == "tab" || text == "\\t" { return 0x09 }
        let bytes = Bytes(text.utf8)
        let isGood = bytes.count == 1 && (0x21..<0x7F).contains(bytes[0]) && bytes[0] != 0x22
        try require(
            isGood || bytes == [0x09], "--separator takes one ASCII character or tab, not '\(text)'"
        )
        return bytes[0]
    }
}
