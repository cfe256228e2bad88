// `kvctl table export`: the records of a table, page by page, to a file.

import AdminAPI
import FoundationEssentials
import KVBase
import OperatorClient
import Quantities
import RecordFiles

struct TableExport {

    private let invocation: Invocation
    private let connection: TableConnection
    private var writer: RecordFileWriter
    private let file: OutputFile
    /// The checkpoint file, or nil if the output is not a regular file and cannot be resumed.
    private let checkpointFile: CheckpointFile<ExportCheckpoint>?
    /// The progress up to the last page written. It has no cursor before the first page and after the last.
    private var checkpoint: ExportCheckpoint
    private var checkpointTimer = IntervalTimer(.seconds(5))
    private var warnings = ExportWarnings()

    init(_ invocation: Invocation) throws(Failure) {
        self.invocation = invocation
        let destination = ExportDestination(invocation.argument(1))
        let format: RecordFormat = invocation.choice("format") ?? destination.kind.format ?? .csv
        try invocation.require(
            format != .jsonl || !invocation.has("spreadsheet"),
            "--spreadsheet applies only to CSV and TSV")
        var columns = try invocation.columns(
            defaultDeadline: invocation.has("ignore-ttl") ? nil : RecordColumns.defaultDeadline)
        try invocation.require(
            destination.target != nil || !invocation.has("continue"),
            "--continue requires an output file")
        try destination.checkOverwrite(isAllowed: invocation.has("replace"))
        connection = try TableConnection(invocation.positionals[0], Cluster(invocation))
        // Quorum tables have no TTLs.
        if !connection.hasLeader, !invocation.has("ttl") { columns.deadline = nil }
        writer = RecordFileWriter(
            format, columns: columns, keyEncoding: invocation.choice("key-as") ?? .mixed,
            valueEncoding: invocation.choice("value-as") ?? .mixed,
            isForSpreadsheet: invocation.has("spreadsheet"))
        checkpointFile = destination.target.map {
            CheckpointFile(path: OutputFile.partial(of: $0) + ".json")
        }
        let flags = ["format", "key", "value", "key-as", "value-as", "from", "to"]
        let form =
            flags.map { invocation.string($0) ?? "" }
            + [columns.deadline ?? "", "spreadsheet: \(invocation.has("spreadsheet"))"]
        checkpoint = ExportCheckpoint(
            cluster: connection.clusterID(),
            table: connection.number, form: form, records: 0, bytes: 0, cursor: Data())
        if invocation.has("continue") {
            guard let earlier = checkpointFile?.read(), earlier.cluster == checkpoint.cluster,
                earlier.table == checkpoint.table, earlier.form == form
            else {
                throw Failure(
                    .refused, "no matching export to resume: retry without --continue")
            }
            checkpoint = earlier
            writer.count = earlier.records
            warnings = earlier.warnings ?? warnings
        }
        file = try destination.open(keeping: checkpoint.bytes)
        // An old checkpoint describes the file's previous content.
        if checkpoint.cursor.isEmpty { checkpointFile?.remove() }
    }

    mutating func run() throws(Failure) -> ExitCode {
        let earlier = checkpoint.records
        do throws(Failure) {
            guard try writeAll() else { return .ok }
            try file.finish()
        } catch {
            throw explained(error)
        }
        checkpointFile?.remove()
        var notes = warnings.sentences
        if connection.keepsConflicts {
            notes.append(
                "the table keeps conflicting versions: only the newest value of each key is exported"
            )
        }
        for sentence in notes { Terminal.say(sentence) }
        if checkpointFile != nil {
            let json: JSONValue = [
                "records": .count(checkpoint.records), "before": .count(earlier),
                "bytes": .count(file.bytes), "notes": .texts(notes),
            ]
            invocation.output.print(
                json,
                line:
                    "\(Quantity.grouped(checkpoint.records)) record\(checkpoint.records == 1 ? "" : "s"), "
                    + Quantity.bytes(file.bytes))
        }
        return .ok
    }

    /// Writes all remaining pages. Returns false if the reader has closed the pipe.
    private mutating func writeAll() throws(Failure) -> Bool {
        var progress = TransferProgress(
            "exports", isShown: checkpointFile != nil || !Terminal.outputIsTTY)
        defer { progress.end() }
        let total = recordsInTable()
        let (recordsBefore, bytesBefore) = (checkpoint.records, checkpoint.bytes)
        var cursor = Bytes(checkpoint.cursor)
        if cursor.isEmpty {
            let wantsMark = invocation.has("bom") || writer.isForSpreadsheet
            let mark: Bytes = wantsMark && writer.format != .jsonl ? [0xEF, 0xBB, 0xBF] : []
            guard try file.write(mark) else { return false }
        }
        while true {
            let page = try nextPage(at: cursor)
            var text: Bytes = []
            for record in page.records {
                guard writer.append(record, to: &text) else {
                    let key = Failure.shown(record.key)
                    throw Failure(
                        .refused,
                        "the record '\(key)' cannot be written as text: leave --key-as and --value-as out, or "
                            + "use base64")
                }
            }
            if page.cursor.isEmpty { writer.finish(&text) }
            guard try file.write(text) else { return false }
            warnings.checkFormulas(in: page.records, writer)
            checkpoint.records += page.records.count
            checkpoint.cursor = Data(page.cursor)
            guard !page.cursor.isEmpty else { return true }
            cursor = page.cursor
            if checkpointTimer.isDue() { try saveCheckpoint() }
            let part = total.map { Double(checkpoint.records) / Double(max(1, $0)) }
            try progress.show(
                records: checkpoint.records - recordsBefore, bytes: file.bytes - bytesBefore,
                part: part)
        }
    }

    /// Estimates the number of records to export, for the progress line. Nil if it is unknown.
    private func recordsInTable() -> Int? {
        guard !invocation.has("from"), !invocation.has("to") else { return nil }
        let tables = (try? connection.cluster.call(API.ListTables()))?.tables ?? []
        let name = invocation.positionals[0]
        return tables.first { $0.name == name }.map { Int(clamping: $0.records) }
    }

    // MARK: Pages

    /// Reads the page at `cursor`, and returns the cursor of the next, which is empty at the end.
    private func nextPage(
        at cursor: Bytes
    ) throws(Failure) -> (records: [FileRecord], cursor: Bytes) {
        let command = RecordPage.command(
            table: connection.table, from: invocation.string("from"), to: invocation.string("to"),
            limit: Limits.listPageMax, cursor: cursor.isEmpty ? nil : cursor)
        let page = try connection.page(
            command, withTTLs: connection.hasLeader && writer.columns.deadline != nil)
        return (page.records, page.cursor ?? [])
    }

    // MARK: Checkpoints

    private mutating func saveCheckpoint() throws(Failure) {
        guard let checkpointFile else { return }
        try file.sync()
        checkpoint.bytes = file.bytes
        checkpoint.warnings = warnings
        // Without a checkpoint the next export starts over.
        _ = checkpointFile.write(checkpoint)
    }

    /// Handles a failed export, and returns `failure` with the progress and how to resume added. Saves a checkpoint if
    /// the export can be resumed, and otherwise deletes the partial file.
    private mutating func explained(_ failure: Failure) -> Failure {
        guard let checkpointFile else {
            return Failure(
                failure.code,
                "\(failure.message)\nthe output is incomplete: it ends after "
                    + "\(Quantity.grouped(checkpoint.records)) records")
        }
        if failure.code != .refused, !checkpoint.cursor.isEmpty { try? saveCheckpoint() }
        guard failure.code != .refused, let kept = checkpointFile.read() else {
            checkpointFile.remove()
            file.discard()
            return failure
        }
        return Failure(
            failure.code,
            "\(failure.message)\n\(Quantity.grouped(kept.records)) records are written; use "
                + "--continue to resume")
    }
}
