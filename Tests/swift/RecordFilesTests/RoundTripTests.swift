import KVBase
import Testing

@testable import RecordFiles

/// What is written comes back byte for byte, whatever it is.
@Suite struct RoundTripTests {
    private static let pieces: [Bytes] = [
        "a", "0042", " ", ",", ";", "\t", "\"", "\"\"", "\r\n", "\n", "\r", "\\", "é", "😀", "sep=;",
        "data:;base64,", "key,value", "{", "[", "null", "\u{FEFF}", "\0", "\u{1B}", "\u{7F}",
    ].map { Bytes($0.utf8) }

    private static func bytes(_ random: inout SeededRandom) -> Bytes {
        var bytes: Bytes = []
        for _ in 0..<random.below(6) {
            if random.chance(1, in: 8) {
                bytes.append(UInt8(truncatingIfNeeded: random.next()))
            } else {
                bytes += pieces[Int(random.below(UInt64(pieces.count)))]
            }
        }
        return bytes
    }

    @Test(arguments: RecordFormat.allCases, 1...80 as ClosedRange<UInt64>)
    func everyRecordComesBack(format: RecordFormat, seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let forms: [FieldEncoding] = [.mixed, .base64, .hex]
        var options = ReadingOptions()
        options.keyEncoding = forms[Int(random.below(3))]
        options.valueEncoding = forms[Int(random.below(3))]
        if random.chance(1, in: 2) { options.columns.deadline = "ends, \"when\"" }
        if random.chance(1, in: 2) { options.format = format }
        options.isForSpreadsheet = seed > 60
        var writer = RecordFileWriter(
            format, columns: options.columns, keyEncoding: options.keyEncoding,
            valueEncoding: options.valueEncoding, isForSpreadsheet: options.isForSpreadsheet)
        var file: Bytes = []
        var records: [FileRecord] = []
        for _ in 0..<(1 + random.below(20)) {
            var record = FileRecord(key: Self.bytes(&random), value: Self.bytes(&random))
            // Only `mixed` has a way to write the empty key.
            if record.key.isEmpty, options.keyEncoding != .mixed { record.key = [0] }
            if options.columns.deadline != nil, random.chance(1, in: 2) {
                record.deadline = max(FieldReading.deadlineMin, random.below(1 << 46))
            }
            let isWritten = writer.append(record, to: &file)
            #expect(isWritten)
            records.append(record)
        }
        writer.finish(&file)
        let found = try read(file, options, pieceBytes: 1 + Int(random.below(40)))
        #expect(found.records == records, "seed \(seed): \(String(decoding: file, as: UTF8.self))")
    }

    /// Who wants the text alone hears of what is none.
    @Test func textAloneTakesTextOnly() throws {
        var writer = RecordFileWriter(
            .csv, columns: RecordColumns(), keyEncoding: .text, valueEncoding: .text)
        var file: Bytes = []
        let value = "data:;base64,AAE="
        let records = [
            record("a", value), FileRecord(key: [0x61], value: [0xFF]),
            FileRecord(key: [], value: []),
        ]
        let written = records.map { writer.append($0, to: &file) }
        writer.finish(&file)
        #expect(written == [true, false, false])
        #expect(file == Bytes("key,value,end_of_export\na,\"data:;base64,AAE=\",yes\n".utf8))
        var options = ReadingOptions()
        options.valueEncoding = .text
        #expect(try read(file, options).records == [record("a", value)])
        let (marked, notes) = try read(file)
        #expect(marked == [FileRecord(key: [0x61], value: [0, 1])])
        #expect(notes.dataURLFields.count == 1)
    }

    @Test func plainRecordsLookPlain() {
        var lines: [RecordFormat: String] = [:]
        for format in RecordFormat.allCases {
            let file = export([record("Zoë", "a b"), record("c", "")], as: format)
            lines[format] = String(decoding: file, as: UTF8.self)
        }
        #expect(lines[.csv] == "key,value,expires,end_of_export\nZoë,a b,,\nc,,,yes\n")
        #expect(lines[.tsv] == "key\tvalue\texpires\tend_of_export\nZoë\ta b\t\t\nc\t\t\tyes\n")
        #expect(
            lines[.jsonl] == """
                {"kvctl_export":"begin"}
                {"key":"Zoë","value":"a b"}
                {"key":"c","value":""}
                {"kvctl_export":"end","lines":2}

                """)
    }

    @Test func marksTellWhetherTheSameWasRead() throws {
        func mark(_ records: [FileRecord]) -> ReadCheckpoint {
            records.reduce(into: ReadCheckpoint()) { $0.pass($1) }
        }
        let (a, b) = (record("a", "1"), record("b", "2"))
        #expect(mark([a, b]) == mark([a, b]))
        #expect(mark([a, b]).records == 2)
        #expect(mark([a, b]).digest != mark([b, a]).digest)
        #expect(mark([record("ab", "c")]).digest != mark([record("a", "bc")]).digest)
        #expect(
            mark([a]).digest != mark([FileRecord(key: a.key, value: a.value, deadline: 1)]).digest)
    }

    @Test func repeatedKeysAreFoundWithinBounds() {
        var keys = RepeatedKeys(keysMax: 2)
        for (line, key) in ["a", "b", "c", "a", "c", "b"].enumerated() {
            keys.pass(FileRecord(key: Bytes(key.utf8), value: [], line: line + 2))
        }
        #expect(keys.found.count == 2 && keys.found.line == 5)
    }
}
