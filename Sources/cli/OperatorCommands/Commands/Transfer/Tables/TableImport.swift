// `kvctl table import`: writes the records of a file to a table, in batches.

import AdminAPI
import FoundationEssentials
import KVBase
import OperatorClient
import Quantities
import RESP
import RecordFiles

/// Reads the records of an input file in order.
private struct RecordSource {
    let file: InputFile
    /// The count and a digest of the records read so far, with which an import resumes and detects a changed file.
    private(set) var mark = ReadCheckpoint()
    private var keys = RepeatedKeys()

    private let options: ReadingOptions
    private var reader: RecordFileReader
    private var hasEnded = false

    init(_ file: InputFile, _ options: ReadingOptions) {
        self.file = file
        self.options = options
        reader = RecordFileReader(options)
    }

    mutating func next() throws(Failure) -> FileRecord? {
        while true {
            do throws(FileProblem) {
                if let record = try reader.next() {
                    mark.pass(record)
                    keys.pass(record)
                    return record
                }
            } catch {
                throw Failure(.failure, "\(file.name), \(error)")
            }
            if hasEnded { return nil }
            if let piece = try file.read() {
                reader.append(piece)
            } else {
                reader.finish()
                hasEnded = true
            }
        }
    }

    /// The warnings about the records read so far.
    var notes: [String] {
        guard keys.found.count > 0 else { return reader.notes.sentences }
        return reader.notes.sentences + [
            "duplicate keys, which overwrite earlier "
                + "records: \(keys.found.count), first in line \(keys.found.line)"
        ]
    }

    /// Restarts reading at the first record. The input must not be a pipe.
    mutating func rewind() {
        file.rewind()
        self = RecordSource(file, options)
    }
}

extension FileRecord {
    /// Whether the record's expiry time has passed. Importing such a record would only delete the key's current value.
    fileprivate var hasExpired: Bool {
        deadline.map { Double($0) <= Date().timeIntervalSince1970 * 1_000 } ?? false
    }
}

/// The encoded commands that write a batch of records in one pipeline.
private struct WriteBatch {
    /// The most records in a batch: a router accepts this many pending commands from one client, unless they are large.
    static let recordsMax = 512
    private static let bytesMax = 1 << 20

    private(set) var commands: Bytes = []
    /// The line number of each record.
    private(set) var lines: [Int] = []
    /// The offset of each record in `commands`.
    private(set) var offsets: [Int] = []
    /// The position in the file after the batch's last record.
    var end = ReadCheckpoint()

    /// Lines of the records that are skipped because they have expired.
    private(set) var expiredLines: [Int] = []

    var count: Int { lines.count + expiredLines.count }
    var isFull: Bool { count >= Self.recordsMax || commands.count >= Self.bytesMax }

    mutating func add(_ record: FileRecord, to table: Bytes) {
        guard !record.hasExpired else { return expiredLines.append(record.line) }
        var words = [table, record.key, record.value]
        if let deadline = record.deadline {
            let options = ["PXAT", String(deadline), "FIELDS", "1"].map { Bytes($0.utf8) }
            words.insert(contentsOf: options, at: 1)
        }
        let name = record.deadline == nil ? "KV.PUT" : "HSETEX"
        offsets.append(commands.count)
        CommandEncoder.append([Bytes(name.utf8)] + words, to: &commands)
        lines.append(record.line)
    }
}

struct TableImport {
    /// The number of records that a dry run prints.
    private static let recordsShown = 5

    private let invocation: Invocation
    private let connection: TableConnection
    private var source: RecordSource
    /// The checkpoint file, or nil if none can be stored.
    private var checkpointFile: CheckpointFile<ImportCheckpoint>?
    private let cluster: String
    /// The position up to which the router has acknowledged all records.
    private var written = ReadCheckpoint()
    /// Records that this run skipped, or would skip, because they have expired.
    private var expired = Tally()
    /// The number of expired records that earlier runs skipped.
    private var expiredBefore = 0
    private var checkpointTimer = IntervalTimer(.seconds(1))

    init(_ invocation: Invocation) throws(Failure) {
        self.invocation = invocation
        let path = invocation.positionals[1]
        let options = try invocation.readingOptions(name: path)
        source = RecordSource(try InputFile(path), options)
        connection = try TableConnection(invocation.positionals[0], Cluster(invocation))
        // Without a controller the cluster ID is empty, and matches only checkpoints written that way.
        cluster = connection.clusterID()
        let besideFile = path == "-" || source.file.size == nil ? nil : path + ".import"
        checkpointFile = (invocation.string("checkpoint") ?? besideFile).map {
            CheckpointFile(path: $0)
        }
    }

    mutating func run() throws(Failure) -> ExitCode {
        let earlier = earlierCheckpoint()
        let isDryRun = invocation.has("dry-run")
        // A real run finds out with its first write.
        if isDryRun { try connection.checkWritePermission() }
        var validated: ReadCheckpoint?
        if isDryRun || source.file.size != nil {
            try validate(isDryRun: isDryRun, earlier)
            validated = source.mark
        }
        guard !isDryRun else { return .ok }
        if validated != nil { source.rewind() }
        do throws(Failure) {
            try skip(earlier)
            try writeAll()
        } catch {
            throw explained(error)
        }
        checkpointFile?.remove()
        guard validated == nil || validated == source.mark else {
            throw Failure(
                .failure, "\(source.file.name) was changed while it was read: import it once more")
        }
        if validated == nil { report(source.notes) }
        report(expiryNotes)
        let count = written.records - earlier.records - expired.count
        return invocation.output.print(
            JSONValue.object(summary(records: count, earlier)),
            line: "\(Quantity.grouped(count)) record\(count == 1 ? "" : "s") written")
    }

    private func summary(records: Int, _ earlier: ReadCheckpoint) -> [String: JSONValue] {
        [
            "records": .count(records), "before": .count(earlier.records - expiredBefore),
            "expired": .count(expired.count), "notes": .texts(source.notes + expiryNotes),
        ]
    }

    private var expiryNotes: [String] {
        guard expired.count > 0 else { return [] }
        return [
            "records skipped because they have already expired: \(expired.count), first in line \(expired.line)"
        ]
    }

    private func report(_ sentences: [String]) {
        for sentence in sentences { Terminal.say(sentence) }
    }

    // MARK: Validation

    /// Returns the position that an earlier import of this file into this table reached, and tells the user about it.
    /// Returns the start of the file with `--restart`, or if no checkpoint matches.
    private mutating func earlierCheckpoint() -> ReadCheckpoint {
        guard !invocation.has("restart"), let found = checkpointFile?.read(),
            found.cluster == cluster,
            found.table == connection.number
        else { return ReadCheckpoint() }
        expiredBefore = found.expired ?? 0
        Terminal.say(
            "an earlier run has written \(Quantity.grouped(found.mark.records - expiredBefore)) records: "
                + "resuming after them; use --restart to start over")
        return found.mark
    }

    /// Reads the whole file before any write, and throws if it has an error or no longer matches the checkpoint
    /// `earlier`. In a dry run, also prints what would be written.
    private mutating func validate(isDryRun: Bool, _ earlier: ReadCheckpoint) throws(Failure) {
        var progress = TransferProgress("reads")
        var bytes = 0
        var shown: [FileRecord] = []
        var resumePoint = ReadCheckpoint()
        while let record = try nextRecord() {
            bytes += record.key.count + record.value.count
            if source.mark.records <= earlier.records {
                resumePoint = source.mark
            } else if isDryRun, record.hasExpired {
                expired.add(record.line)
            } else if isDryRun, shown.count < Self.recordsShown {
                shown.append(record)
            }
            if source.mark.records % 1_000 == 0 {
                try progress.show(
                    records: source.mark.records, bytes: source.file.bytesRead, part: part)
            }
        }
        progress.end()
        try check(resumePoint, matches: earlier)
        report(source.notes + expiryNotes)
        guard isDryRun else { return }
        let count = source.mark.records
        let pending = count - earlier.records - expired.count
        var json = summary(records: pending, earlier)
        json["bytes"] = .count(bytes)
        json["first"] = .texts(shown.map { PrintedKey.escaped($0.key) })
        invocation.output.print(JSONValue.object(json)) { _ in
            let total = "\(Quantity.grouped(count)) records with \(Quantity.bytes(bytes)) in all"
            return ["would write \(Quantity.grouped(pending)) of \(total)"]
                + shown.map { record in
                    let value = PrintedKey.escaped(Bytes(record.value.prefix(60)))
                    return "\(PrintedKey.escaped(record.key))\t\(value)"
                }
        }
    }

    /// Returns the next record, or nil at the end of the input. Throws if the record has a TTL and the table is a
    /// quorum table.
    private mutating func nextRecord() throws(Failure) -> FileRecord? {
        guard let record = try source.next() else { return nil }
        guard record.deadline == nil || connection.hasLeader else {
            throw Failure(
                .refused,
                "\(source.file.name), line \(record.line): quorum tables do not support TTLs; --ignore-ttl leaves them out"
            )
        }
        return record
    }

    /// The fraction of the file that has been read; nil for a pipe.
    private var part: Double? {
        source.file.size.map { Double(source.file.bytesRead) / Double(max(1, $0)) }
    }

    /// Skips the records that an earlier run has written, and checks that they are unchanged.
    private mutating func skip(_ earlier: ReadCheckpoint) throws(Failure) {
        var progress = TransferProgress("passes")
        defer { progress.end() }
        while source.mark.records < earlier.records, try source.next() != nil {
            guard source.mark.records % 1_000 == 0 else { continue }
            try progress.show(
                records: source.mark.records, bytes: source.file.bytesRead, part: part)
        }
        try check(source.mark, matches: earlier)
        written = source.mark
    }

    private func check(_ read: ReadCheckpoint, matches earlier: ReadCheckpoint) throws(Failure) {
        guard read.records == earlier.records, read.digest == earlier.digest else {
            throw Failure(
                .refused,
                "\(source.file.name) does not begin with the records that an earlier run has "
                    + "written: use --restart to start over")
        }
    }

    // MARK: Writing

    private mutating func writeAll() throws(Failure) {
        var progress = TransferProgress("writes")
        defer { progress.end() }
        let before = written.records
        var batch = try nextBatch()
        // Reading may have taken long, and a write to a dropped table would create a hash.
        try connection.checkTable()
        while batch.count > 0 {
            let following = try write(batch)
            written = batch.end
            for line in batch.expiredLines { expired.add(line) }
            if checkpointTimer.isDue() { saveCheckpoint() }
            try progress.show(
                records: written.records - before, bytes: source.file.bytesRead, part: part)
            batch = try following.get()
        }
    }

    private mutating func nextBatch() throws(Failure) -> WriteBatch {
        var batch = WriteBatch()
        while !batch.isFull, let record = try nextRecord() {
            batch.add(record, to: connection.table)
        }
        batch.end = source.mark
        return batch
    }

    /// Writes a batch, and meanwhile reads and returns the next one. After a transient error the
    /// whole batch is sent again in order, so the last record with a key still wins. After a quota
    /// refusal it resumes at the first refused record, because the batch may exceed the quota.
    private mutating func write(_ batch: WriteBatch) throws(Failure) -> Result<WriteBatch, Failure>
    {
        guard !batch.lines.isEmpty else {
            let following = Result { () throws(Failure) in try nextBatch() }
            try connection.checkTable()
            return following
        }
        var following: Result<WriteBatch, Failure>?
        let cluster = connection.cluster
        var first = 0
        try connection.call { (router) throws(ClientError) in
            try router.send(
                Bytes(batch.commands[batch.offsets[first]...]), deadline: cluster.deadline)
            if following == nil {
                following = Result { () throws(Failure) in try nextBatch() }
            }
            var problem: ClientError?
            for (index, line) in batch.lines.enumerated().dropFirst(first) {
                do throws(ClientError) {
                    _ = try router.receive(deadline: cluster.deadline)
                } catch {
                    guard case .answered(let code) = error.kind else { throw error }
                    if problem == nil, error.isOverQuota { (problem, first) = (error, index) }
                    // The write is idempotent, so an unknown outcome is retried.
                    let kind = code == .unknownOutcome ? .answered(.unavailable) : error.kind
                    problem = problem ?? ClientError(kind, "line \(line): \(error.message)")
                }
            }
            if let problem { throw problem }
        }
        guard let following else {
            preconditionFailure("internal error: an import batch was not sent")
        }
        return following
    }

    // MARK: Checkpoints

    private mutating func saveCheckpoint() {
        guard let file = checkpointFile, written.records > 0 else { return }
        let content = ImportCheckpoint(
            cluster: cluster, table: connection.number, mark: written,
            expired: expiredBefore + expired.count)
        guard !file.write(content) else { return }
        Terminal.say(
            "cannot write \(file.path): if this run is interrupted, the next one starts over")
        checkpointFile = nil
    }

    /// Handles a failed import, and returns `failure` with the progress and how to resume added. Saves a checkpoint, or
    /// removes it if the table was dropped or replaced.
    private mutating func explained(_ failure: Failure) -> Failure {
        let count = Quantity.grouped(written.records - expiredBefore - expired.count)
        guard !connection.isTableGone else {
            checkpointFile?.remove()
            return Failure(
                failure.code,
                "\(failure.message)\nthe import is incomplete: \(count) records went to the former"
                    + " table. Up to \(WriteBatch.recordsMax) more may be in its replacement or in"
                    + " a hash of that name: check it, then import the whole file again")
        }
        guard written.records > 0 else { return failure }
        saveCheckpoint()
        var message = failure.message
        message +=
            "\n\(count) records are written, up to the one in line "
        message += "\(written.line)"
        message += checkpointFile == nil ? "" : "; run the same command to resume"
        return Failure(failure.code, message)
    }
}
