import FoundationEssentials
import KVBase
import OperatorClient
import RESP

/// Reads and writes the records of a table.
enum RecordCommands {
    private static let tableAndKey = [
        Positional(name: "TABLE", kind: .table), Positional(name: "KEY"),
    ]
    private static let condition = Flag.option(
        "if", "SEQUENCER", "compare-and-set: only if the record has this sequencer (0: no record)")
    private static let context = Flag.option(
        "replaces", "CONTEXT",
        "resolve a conflict: replace the versions that kvctl record get returned with this context (--conflicts keep)"
    )

    static let commands: [Command] = [
        Command(
            path: ["record", "get"], summary: "print the value of a key",
            details: """
                Exits 1 when there is no record. -o json adds the sequencer, the record's version for
                compare-and-set. For a table with --conflicts keep, prints all concurrent values,
                newest last (--raw: only the newest), and their context.
                """,
            positionals: tableAndKey, flags: [.toggle("raw", "do not print a trailing newline")],
            examples: [
                "record get stocks A --dir /tmp/rk", "record get stocks A --dir /tmp/rk -o json",
            ], run: get
        ),
        Command(
            path: ["record", "put"],
            summary: "set the value of a key, optionally by compare-and-set",
            details: """
                Prints the record's new sequencer (its version). The value - is read from standard
                input. A failed compare-and-set (--if) exits 7. TTLs are set through the Redis
                protocol, with HEXPIRE. A missing table is created with the default options. That
                needs the permissions read and create; without read, the write creates a hash.
                """,
            positionals: tableAndKey + [Positional(name: "VALUE|-")], flags: [condition, context],
            examples: [
                "record put stocks A 120 --dir /tmp/rk",
                "record put pages index - --dir /tmp/rk < index.html",
                "record put stocks A 121 --if 189d8a3c5e1f0000-00000000-00000001 --dir /tmp/rk",
                "record put carts anna 'tea, milk' --replaces k0000000000000000 --dir /tmp/rk",
            ],
            run: put),
        Command(
            path: ["record", "delete"], summary: "delete a key", positionals: tableAndKey,
            flags: [condition, context],
            examples: ["record delete stocks A --dir /tmp/rk"], run: delete),
        Command(
            path: ["record", "list"], summary: "list records in key order",
            positionals: [Positional(name: "TABLE", kind: .table)],
            flags: [
                .option("from", "KEY", "first key to list; default: the start of the table"),
                .option("to", "KEY", "end key, exclusive"),
                .option("limit", "N", "maximum number of records; default: 100"),
                .toggle("all", "list all records, without a limit"),
            ],
            examples: [
                "record list stocks --dir /tmp/rk",
                "record list stocks --from A --to C --limit 10 --dir /tmp/rk",
                "record list stocks --all -o json --dir /tmp/rk",
            ],
            run: list),
    ]

    private static func get(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let (table, key) = (invocation.positionals[0], invocation.positionals[1])
        let connection = try RecordConnection(invocation)
        let reply = try connection.call(["KV.GET", table, key].map(bytes))
        if let fields = reply.elements, fields.count == 2, let values = fields[0].elements {
            return try show(values, of: key, context: fields[1].text ?? "", invocation)
        }
        guard let fields = reply.elements, fields.count >= 2, case .bulk(let value) = fields[0]
        else {
            guard reply == .null else { throw unexpected(reply) }
            throw Failure(
                .failure,
                connection.missing(table) ?? "there is no record '\(key)' in table '\(table)'")
        }
        if invocation.wantsJSON {
            let record = record(key: bytes(key), value: value, sequencer: fields[1].text ?? "")
            Terminal.data(record.encoded(pretty: true))
        } else {
            Terminal.data(raw: invocation.has("raw") ? value : value + [0x0A])
        }
        return .ok
    }

    /// Prints the concurrent values of one key in a table that keeps conflicts.
    private static func show(
        _ replies: [RESPReply], of key: String, context: String, _ invocation: Invocation
    ) throws(Failure) -> ExitCode {
        let values = try replies.map { (reply) throws(Failure) in
            guard case .bulk(let value) = reply else { throw unexpected(reply) }
            return value
        }
        if invocation.wantsJSON {
            let json: JSONValue = [
                "key": .string(PrintedKey.escaped(bytes(key))), "context": .string(context),
                "values": .array(values.map { .object(fields(of: $0)) }),
            ]
            Terminal.data(json.encoded(pretty: true))
        } else if invocation.has("raw") {
            Terminal.data(raw: values.last ?? [])
        } else {
            for value in values { Terminal.data(raw: value + [0x0A]) }
            Terminal.say("to replace or delete what was shown: --replaces \(Shell.quote(context))")
        }
        return .ok
    }

    private static func put(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let words = invocation.positionals
        let value =
            words[2] == "-"
            ? try Terminal.read(
                "-", bytesMax: Limits.valueBytesMax,
                tooLong: Failure(.refused, "a value can have at most \(Limits.valueBytesMax) bytes")
            )
            : bytes(words[2])
        let command =
            try ["KV.PUT", words[0], words[1]].map(bytes) + [value] + conditions(invocation)
        let connection = try RecordConnection(invocation)
        if let missing = try connection.createIfMissing(words[0]), Terminal.errorIsTTY {
            Terminal.say(missing.creation)
        }
        let reply = try connection.call(command)
        guard case .bulk(let sequencer) = reply else { throw unexpected(reply) }
        let text = String(decoding: sequencer, as: UTF8.self)
        return invocation.output.print(["sequencer": .string(text)], line: text)
    }

    private static func delete(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let words = invocation.positionals
        let command = try ["KV.DEL", words[0], words[1]].map(bytes) + conditions(invocation)
        let connection = try RecordConnection(invocation)
        let reply = try connection.call(command)
        guard case .integer(let count) = reply else { throw unexpected(reply) }
        if count == 0, let report = connection.missing(words[0]) { invocation.warn(report) }
        let json: JSONValue = ["deleted": .bool(count > 0)]
        let text = count > 0 ? "deleted" : "there was no record"
        return invocation.output.print(json, line: text)
    }

    /// Returns the Redis arguments for `--if` and `--replaces`.
    private static func conditions(_ invocation: Invocation) throws(Failure) -> [Bytes] {
        var command: [Bytes] = []
        if let condition = invocation.string("if") {
            try invocation.require(
                condition == "0" || Sequencer(condition) != nil,
                "--if takes a sequencer (the record version shown by get -o json), or 0")
            let sequencer = condition == "0" ? Sequencer.zero.description : condition
            command += [bytes("IF"), bytes(sequencer)]
        }
        if let context = invocation.string("replaces") {
            command += ["CONTEXT", context].map(bytes)
        }
        return command
    }

    private static func list(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let limit =
            invocation.has("all")
            ? Int.max : try invocation.int("limit", in: 1...Int.max) ?? 100
        let connection = try RecordConnection(invocation)
        var printer = RecordPrinter(isJSON: invocation.wantsJSON)
        let name = invocation.positionals[0]
        // A dropped table reads as empty, which would look like the end of a long listing.
        let table = limit > Limits.listPageDefault ? try? connection.tableID(name) : nil
        var cursor: Bytes?
        repeat {
            let command = RecordPage.command(
                table: bytes(name), from: invocation.string("from"), to: invocation.string("to"),
                limit: min(limit - printer.count, Limits.listPageDefault), cursor: cursor)
            let reply = try connection.call(command)
            if let table, try connection.tableID(name) != table {
                throw Failure(
                    .refused, "table '\(name)' was dropped or replaced: the listing is incomplete")
            }
            guard let page = RecordPage(reply) else { throw unexpected(reply) }
            for (key, value, sequencer) in page.records {
                printer.add(record(key: key, value: value, sequencer: sequencer.text ?? ""))
            }
            cursor = page.cursor
        } while cursor != nil && printer.count < limit
        printer.finish(hasMore: cursor != nil)
        if printer.count == 0, let report = connection.missing(name) { invocation.warn(report) }
        return .ok
    }

    // MARK: Helpers

    private static func bytes(_ text: String) -> Bytes { Bytes(text.utf8) }

    private static func unexpected(_ reply: RESPReply) -> Failure {
        Failure(.failure, "unexpected response from the router: \(reply)")
    }

    /// Returns a record as JSON. Bytes of the key outside printable ASCII become `\xNN`.
    private static func record(key: Bytes, value: Bytes, sequencer: String) -> JSONValue {
        var record = fields(of: value)
        record["key"] = .string(PrintedKey.escaped(key))
        record["sequencer"] = .string(sequencer)
        return .object(record)
    }

    /// Returns the JSON fields for a value: its text, or Base64 if it is not UTF-8.
    private static func fields(of value: Bytes) -> [String: JSONValue] {
        if let text = String(validating: value, as: UTF8.self) { return ["value": .string(text)] }
        return ["value": .null, "valueBase64": .string(Data(value).base64EncodedString())]
    }
}

/// The connection of one record command to a router.
private struct RecordConnection {
    private let cluster: Cluster
    private let router: RouterConnection

    init(_ invocation: Invocation) throws(Failure) {
        cluster = try Cluster(invocation)
        router = try cluster.router()
    }

    func call(_ command: [Bytes]) throws(Failure) -> RESPReply {
        try cluster.call(command, at: router)
    }

    func tableID(_ name: String) throws(Failure) -> String? {
        try TableDescription(of: Bytes(name.utf8), at: router, deadline: cluster.deadline)?.id
    }

    /// Returns a "there is no table" message if the table `name` is missing, or nil if it exists or the check fails.
    /// Make this the connection's last call: after a timeout, the check's reply remains unread.
    func missing(_ name: String) -> String? {
        MissingTable.report(name, at: router, deadline: checkDeadline)
    }

    /// Creates the table `name` unless a table or hash has that name, since a write would create a hash. Returns what
    /// was missing, or nil. A user who may not read the name cannot look, and writes to whatever it refers to.
    func createIfMissing(_ name: String) throws(Failure) -> MissingTable? {
        let missing: MissingTable?
        do throws(Failure) {
            missing = try MissingTable(name, at: router, deadline: cluster.deadline)
        } catch {
            guard error.code == .refused else { throw error }
            return nil
        }
        if missing != nil { _ = try call(redis("KV.CREATE", name, "IFMISSING")) }
        return missing
    }

    /// The deadline for checking whether a table exists. It is short, since that only adds advice.
    private var checkDeadline: Deadline { Deadline(seconds: min(cluster.timeout, 2)) }
}

/// Prints records as they arrive, so that a long listing needs little memory.
private struct RecordPrinter {
    let isJSON: Bool
    private(set) var count = 0

    mutating func add(_ record: JSONValue) {
        if isJSON {
            Terminal.data(
                (count == 0 ? "{\"records\":[\n" : ",\n") + record.encoded(pretty: false), end: "")
        } else {
            let value = record["value"].string ?? "(base64) " + record["valueBase64"].text
            Terminal.data(raw: Bytes("\(record["key"].text)\t\(value)\n".utf8))
        }
        count += 1
    }

    func finish(hasMore: Bool) {
        if isJSON {
            Terminal.data((count == 0 ? "{\"records\":[" : "\n") + "],\"more\":\(hasMore)}")
        } else if hasMore {
            Terminal.say("there are more records: see --limit, --from and --all")
        }
    }
}
