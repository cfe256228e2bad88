import KVBase

@testable import RecordFiles

/// The records of a file that comes in pieces of `pieceBytes`, without their lines, and what the reader says.
func read(
    _ file: Bytes, _ options: ReadingOptions = ReadingOptions(), pieceBytes: Int = 1 << 20
) throws(FileProblem) -> (records: [FileRecord], notes: ReadingNotes) {
    var reader = RecordFileReader(options)
    var records: [FileRecord] = []
    func drain() throws(FileProblem) {
        while var record = try reader.next() {
            record.line = 0
            records.append(record)
        }
    }
    for start in stride(from: 0, to: file.count, by: pieceBytes) {
        reader.append(Bytes(file[start..<min(start + pieceBytes, file.count)]))
        try drain()
    }
    reader.finish()
    try drain()
    return (records, reader.notes)
}

func read(
    _ file: String, _ change: (inout ReadingOptions) -> Void = { _ in }, pieceBytes: Int = 1 << 20
) throws(FileProblem) -> (records: [FileRecord], notes: ReadingNotes) {
    var options = ReadingOptions()
    change(&options)
    return try read(Bytes(file.utf8), options, pieceBytes: pieceBytes)
}

/// The file that `kvctl table export` writes by default.
func export(_ records: [FileRecord], as format: RecordFormat, isForSpreadsheet: Bool = false)
    -> Bytes
{
    var columns = RecordColumns()
    columns.deadline = RecordColumns.defaultDeadline
    var writer = RecordFileWriter(
        format, columns: columns, keyEncoding: .mixed, valueEncoding: .mixed,
        isForSpreadsheet: isForSpreadsheet)
    var file: Bytes = []
    for record in records { _ = writer.append(record, to: &file) }
    writer.finish(&file)
    return file
}

func record(_ key: String, _ value: String) -> FileRecord {
    FileRecord(key: Bytes(key.utf8), value: Bytes(value.utf8))
}

extension FileProblem {
    /// What the reader says of a file that it cannot read; `none` of one that it can.
    static func found(in file: String, pieceBytes: Int) -> String {
        do throws(FileProblem) {
            _ = try read(file, pieceBytes: pieceBytes)
            return "none"
        } catch {
            return error.description
        }
    }
}
