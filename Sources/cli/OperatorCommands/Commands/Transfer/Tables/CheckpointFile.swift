// Checkpoints for resuming imports and exports.

import FoundationEssentials
import KVBase
import RecordFiles

/// The progress of an import.
struct ImportCheckpoint: Codable {
    var cluster: String
    /// Its number.
    var table: String
    /// The records that were written or skipped.
    var mark: ReadCheckpoint
    /// How many of them were skipped. Absent in checkpoints of 0.3.
    var expired: Int?
}

/// The progress of an export.
struct ExportCheckpoint: Codable {
    var cluster: String
    /// Its number.
    var table: String
    /// What the command line says about the file.
    var form: [String]
    var records: Int
    /// Those of the file that have these records.
    var bytes: Int
    /// The cursor of the next page.
    var cursor: Data
    /// Absent in checkpoints of 0.3.
    var warnings: ExportWarnings?
}

/// A checkpoint stored as JSON.
struct CheckpointFile<Note: Codable> {
    let path: String

    /// Nil when there is none that can be read.
    func read() -> Note? {
        FileManager.default.contents(atPath: path).flatMap {
            try? JSONDecoder().decode(Note.self, from: $0)
        }
    }

    /// Replaces the file whole. False when there is no writing.
    func write(_ note: Note) -> Bool {
        guard let data = try? JSONEncoder().encode(note) else { return false }
        return (try? data.write(to: URL(fileURLWithPath: path), options: .atomic)) != nil
    }

    func remove() { try? FileManager.default.removeItem(atPath: path) }
}
