// Converts the fields of a row or object to a record.

import KVBase

struct FieldReading {
    /// The text of a field in the file, and its column for error messages.
    typealias Field = (text: Bytes, column: Int?)

    /// The earliest accepted expiry time, in Unix milliseconds (a date in 2001). Smaller numbers are likely seconds,
    /// durations or 0.
    static let deadlineMin: UInt64 = 1_000_000_000_000
    /// The latest expiry time that a table accepts, in Unix milliseconds.
    static let deadlineMax: UInt64 = (1 << 46) - 1

    let options: ReadingOptions
    let line: Int

    func record(
        key: Field, value: Field, deadline: Field?, _ notes: inout ReadingNotes
    ) throws(FileProblem) -> FileRecord {
        guard !key.text.isEmpty else {
            throw problem(
                key, "the record has no key; to import an empty key, write it as data:;base64,")
        }
        if Self.hasCombiningAccent(key.text) { notes.combiningAccents.add(line) }
        return FileRecord(
            key: try bytes(
                of: key, options.keyEncoding, "key", bytesMax: Limits.keyBytesMax, &notes),
            value: try bytes(
                of: value, options.valueEncoding, "value", bytesMax: Limits.valueBytesMax, &notes),
            deadline: try deadline.flatMap { (field) throws(FileProblem) in try expiry(field) },
            line: line)
    }

    /// Returns whether `text` has a combining accent, which is one of U+0300 to U+036F.
    private static func hasCombiningAccent(_ text: Bytes) -> Bool {
        zip(text, text.dropFirst()).contains { $0 == 0xCC || $0 == 0xCD && $1 < 0xB0 }
    }

    private func bytes(
        of field: Field, _ encoding: FieldEncoding, _ name: String, bytesMax: Int,
        _ notes: inout ReadingNotes
    ) throws(FileProblem) -> Bytes {
        guard let bytes = encoding.decode(field.text) else {
            let begin = String(decoding: field.text.prefix(40), as: UTF8.self)
            throw problem(
                field,
                "the \(name) is not valid \(encoding == .hex ? "hexadecimal" : "base64"): '\(begin)'"
            )
        }
        guard bytes.count <= bytesMax else {
            throw problem(field, "the \(name) has \(bytes.count) bytes; the limit is \(bytesMax)")
        }
        if encoding == .mixed, FieldEncoding.isDataURL(field.text) { notes.dataURLFields.add(line) }
        return bytes
    }

    /// Parses an expiry time in Unix milliseconds. Returns nil for an empty field.
    private func expiry(_ field: Field) throws(FileProblem) -> UInt64? {
        guard !field.text.isEmpty else { return nil }
        let text = String(decoding: field.text.prefix(40), as: UTF8.self)
        let advice =
            options.columns.deadline == nil ? "; --ignore-ttl imports the file without TTLs" : ""
        guard let expiry = UInt64(text), expiry <= Self.deadlineMax else {
            throw problem(
                field, "the expiry time must be a Unix time in milliseconds, not '\(text)'" + advice
            )
        }
        guard expiry >= Self.deadlineMin else {
            throw problem(
                field,
                "the expiry time \(expiry) is decades in the past: use Unix milliseconds, not"
                    + " seconds or a duration, and leave it empty for a record without a TTL"
                    + advice)
        }
        return expiry
    }

    private func problem(_ field: Field, _ message: String) -> FileProblem {
        FileProblem(line: line, column: field.column, message: message)
    }
}
