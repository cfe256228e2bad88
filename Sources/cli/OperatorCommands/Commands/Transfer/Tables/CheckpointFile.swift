import FoundationEssentials
import Glibc
import RecordFiles

/// The progress of an import.
struct ImportCheckpoint: Codable {
    var cluster: String
    /// The ID of the table.
    var table: String
    /// The position in the input file after the records that were written or skipped.
    var mark: ReadCheckpoint
    /// The number of records that were skipped because they had expired. Release 0.3 omits it.
    var expired: Int?
}

/// The progress of an export.
struct ExportCheckpoint: Codable {
    var cluster: String
    /// The ID of the table.
    var table: String
    /// The values of the flags that affect the file's content, which a resumed export must repeat.
    var form: [String]
    var records: Int
    /// The size in bytes of the output file after `records` records, to which a resumed export truncates it.
    var bytes: Int
    /// The cursor of the next page.
    var cursor: Data
    /// The warnings so far. Release 0.3 omits them.
    var warnings: ExportWarnings?
}

/// A JSON file that stores the progress of an import or export, so that a later run can resume.
struct CheckpointFile<Checkpoint: Codable> {
    let path: String

    /// Returns the checkpoint, or nil if the file is missing or invalid.
    func read() -> Checkpoint? {
        FileManager.default.contents(atPath: path).flatMap {
            try? JSONDecoder().decode(Checkpoint.self, from: $0)
        }
    }

    /// Replaces the file atomically, with one that is private, since it may name keys. Returns false if it cannot be written.
    func write(_ checkpoint: Checkpoint) -> Bool {
        guard let data = try? JSONEncoder().encode(checkpoint) else { return false }
        let earlierMask = umask(0o077)
        defer { umask(earlierMask) }
        return (try? data.write(to: URL(fileURLWithPath: path), options: .atomic)) != nil
    }

    func remove() { try? FileManager.default.removeItem(atPath: path) }
}
