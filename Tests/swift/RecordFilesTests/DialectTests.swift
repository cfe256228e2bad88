import KVBase
import Testing

@testable import RecordFiles

/// Literal quotes, missing headers, implausible expiry times and spreadsheets.
@Suite struct DialectTests {
    private static let strayQuotes =
        "key\tvalue\na\t\"Open quote\nb\ttwo\n\nc\tpipe 12\"\nd\t\"Heroes\"\n"

    private func withoutHeader(_ options: inout ReadingOptions) {
        options.hasHeader = false
        (options.columns.key, options.columns.value) = ("1", "2")
    }

    private func writer(_ format: RecordFormat) -> RecordFileWriter {
        RecordFileWriter(
            format, columns: RecordColumns(), keyEncoding: .mixed, valueEncoding: .mixed)
    }

    @Test(arguments: [1, 5, 1 << 20]) func quotesThatJoinTSVRowsNeedADialect(pieceBytes: Int) throws
    {
        let error = #expect(throws: FileProblem.self) {
            try read(Self.strayQuotes, pieceBytes: pieceBytes)
        }
        #expect(error?.line == 2 && error?.column == 2)
        let literal = try read(Self.strayQuotes, { $0.quoting = .literal }, pieceBytes: pieceBytes)
        #expect(
            literal.records == [
                record("a", "\"Open quote"), record("b", "two"), record("c", "pipe 12\""),
                record("d", "\"Heroes\""),
            ])
        let quoted = try read(Self.strayQuotes, { $0.quoting = .csv }, pieceBytes: pieceBytes)
        #expect(
            quoted.records == [
                record("a", "Open quote\nb\ttwo\n\nc\tpipe 12"), record("d", "Heroes"),
            ])
        #expect(quoted.notes.sentences.isEmpty)
    }

    @Test func doubtfulQuotesAreReportedWithTheirLine() throws {
        #expect(try read("key\tvalue\na\t1\nd\t\"Heroes\"\n").notes.removedQuotes.line == 3)
        #expect(try read("key,value\na,\"one\nb,two\"\n").notes.joinedRows.line == 2)
        #expect(try read("key\tvalue\na\t\"one\nb\nc\tthree\"\n").notes.joinedRows.line == 2)
        let error = #expect(throws: FileProblem.self) {
            try read("key\tvalue\na\t\"one\nb\t2\nc\tsay \"hi\"\n")
        }
        #expect(error?.line == 2)
    }

    @Test(arguments: [
        "key,value\nd,\"Heroes\"\n", "\"key\"\t\"value\"\n1\t\"Heroes\"\n",
        "key\tvalue\na\t\"error\n\tat main\"\n",
    ])
    func ordinaryQuotesAreNotReported(file: String) throws {
        #expect(try read(file).notes.sentences.isEmpty)
    }

    @Test func exportedTSVIsNeverAmbiguous() throws {
        let records = [record("a", "one\nb\ttwo"), record("c\t3\rd", "4"), record("e", "\"x\"")]
        let unmarked = "key\tvalue\n\"a\"\t\"one\nb\ttwo\"\n\"c\t3\rd\"\t\"4\"\ne\t\"\"\"x\"\"\"\n"
        for file in [export(records, as: .tsv), Bytes(unmarked.utf8)] {
            let found = try read(file)
            #expect(found.records == records && found.notes.sentences.isEmpty)
        }
    }

    @Test(
        arguments: ["[a],1\nb,2\n", "\n[a]\t1\r\nb\t2", "sep=^\n[a]^1^x\nb^2^y\n"], [1, 1 << 20])
    func theFirstRowCanBeARecord(file: String, pieceBytes: Int) throws {
        let records = try read(file, withoutHeader, pieceBytes: pieceBytes).records
        #expect(records == [record("[a]", "1"), record("b", "2")])
    }

    @Test(arguments: [("a;1,5\n", 1), ("\na\n", 2), ("a,1\nb,2,3\n", 2)])
    func rowsWithoutAHeaderAreChecked(file: String, line: Int) {
        let error = #expect(throws: FileProblem.self) { try read(file, withoutHeader) }
        #expect(error?.line == line)
    }

    @Test func formatsWithoutAHeaderCanBeEmpty() throws {
        #expect(try read("", { $0.format = .jsonl }).records.isEmpty)
        #expect(try read("", withoutHeader).records.isEmpty)
    }

    @Test(arguments: ["0", "3600", "1800000000", "31536000000"])
    func secondsAndDurationsAreNotExpiryTimes(time: String) {
        for file in ["key,value,ends\na,1,\(time)\n", "\n{\"key\":1,\"value\":1,\"ends\":\(time)}"]
        {
            let error = #expect(throws: FileProblem.self) {
                try read(file) { $0.columns.deadline = "ends" }
            }
            #expect(error?.line == 2)
        }
    }

    @Test(arguments: ["key,value", "key,value\na,1"]) func fieldsAreLimited(start: String) {
        let file = start + String(repeating: ",", count: RowScanner.fieldsMax)
        let error = #expect(throws: FileProblem.self) { try read(file) }
        #expect(error?.column == RowScanner.fieldsMax + 1)
    }

    @Test func formulasAreFound() {
        let formulas =
            ["=1+1", "+A1", "-2+3", "@SUM(A1)", "\t=1", "-inf"].map { record("k", $0) }
            + [record("=A1", "v")]
        let others = ["-5", "+1.5e3", "-", "a=b", "", "=\0"].map { record("k", $0) }
        #expect(writer(.csv).formulas(in: others + formulas) == formulas)
        #expect(writer(.jsonl).formulas(in: formulas).isEmpty)
    }

    @Test(arguments: [
        ("=1+1", true), ("0042", true), ("MAR1", true), ("True", true), ("'a", true), (" =1", true),
        ("Zoë", false), ("", false),
    ])
    func spreadsheetCellsStayTextAndComeBack(value: String, isEscaped: Bool) throws {
        let file = export([record("k", value)], as: .csv, isForSpreadsheet: true)
        let verbatim = try read(file)
        #expect(verbatim.records == [record("k", (isEscaped ? "'" : "") + value)])
        #expect(verbatim.notes.escapedFields.count == (isEscaped ? 1 : 0))
        var options = ReadingOptions()
        options.isForSpreadsheet = true
        #expect(try read(file, options).records == [record("k", value)])
    }
}
