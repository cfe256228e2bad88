import KVBase
import TestKit
import Testing

@testable import RecordFiles

/// The same table as people, spreadsheets and Windows save it.
@Suite struct SavedFileTests {
    private static let rows = [
        ["key", "value", "note"], ["Alpha", "120", "x"], ["0042", "two, three", ""],
        ["with \"quotes\"", "line one\nline two", "y"], ["Zoë", "3.50", ""], ["empty", "", "z"],
    ]
    private static let records = [
        record("Alpha", "120"), record("0042", "two, three"),
        record("with \"quotes\"", "line one\nline two"), record("Zoë", "3.50"),
        record("empty", ""),
    ]

    private static func table(
        _ rows: [[String]] = rows, separator: String = ",", end: String = "\n",
        quotesAll: Bool = false
    ) -> String {
        rows.map { row in
            row.map { field in
                let needsQuotes = [separator, "\"", "\n"].contains { field.contains($0) }
                guard needsQuotes || quotesAll else { return field }
                return "\""
                    + field.split(separator: "\"", omittingEmptySubsequences: false)
                    .joined(separator: "\"\"") + "\""
            }.joined(separator: separator) + end
        }.joined()
    }

    private static func utf16(_ text: String, isBig: Bool) -> Bytes {
        text.utf16.flatMap { unit in
            let (high, low) = (UInt8(unit >> 8), UInt8(unit & 255))
            return isBig ? [high, low] : [low, high]
        }
    }

    static let variants: [(name: String, file: Bytes)] = [
        ("as it is", Bytes(table().utf8)),
        ("byte order mark", [0xEF, 0xBB, 0xBF] + Bytes(table().utf8)),
        ("UTF-16", [0xFF, 0xFE] + utf16(table(), isBig: false)),
        ("UTF-16, the other way round", [0xFE, 0xFF] + utf16(table(), isBig: true)),
        ("Excel's ends of lines", Bytes(table(end: "\r\n").utf8)),
        ("old Macintosh", Bytes(table(end: "\r").utf8)),
        ("semicolons", Bytes(table(separator: ";").utf8)),
        ("tabs", Bytes(table(separator: "\t").utf8)),
        ("bars", Bytes(table(separator: "|").utf8)),
        ("Excel's separator line", Bytes(("sep=^\r\n" + table(separator: "^")).utf8)),
        ("quotes everywhere", Bytes(table(quotesAll: true).utf8)),
        ("no last end of line", Bytes(table().dropLast().utf8)),
        ("title", Bytes(("Prices of \"Acme\", 2024\n\n" + table()).utf8)),
        ("title with a lone quote", Bytes(("\"Prices\n" + table()).utf8)),
        ("names of groups above", Bytes((",group,\n" + table()).utf8)),
        ("empty rows", Bytes((table() + "\n,,\n  \n").utf8)),
        ("joined by Windows, which ends it with Ctrl-Z", Bytes((table() + "\u{1A}").utf8)),
        ("an empty column behind", Bytes(table(rows.map { $0 + [""] }).utf8)),
        (
            "an empty field too many",
            Bytes(table([rows[0]] + rows.dropFirst().map { $0 + [""] }).utf8)
        ),
        ("columns the other way round", Bytes(table(rows.map { $0.reversed() }).utf8)),
        (
            "names in capitals with spaces",
            Bytes(table([[" KEY", "Value ", "note"]] + rows.dropFirst()).utf8)
        ),
    ]

    @Test(arguments: variants, [1, 5, 1 << 20])
    func givesTheSameRecords(variant: (name: String, file: Bytes), pieceBytes: Int) throws {
        let (records, _) = try read(variant.file, pieceBytes: pieceBytes)
        #expect(records == Self.records, "\(variant.name)")
    }

    /// Whether a program for Windows has made CR LF of a line feed within quotes nobody can know.
    @Test(arguments: ["\r\n", "\r"]) func endsOfLinesWithinQuotesAreAskedFor(end: String) throws {
        let file = Self.table(end: "\n").split(separator: "\n", omittingEmptySubsequences: false)
            .joined(separator: end)
        #expect(throws: FileProblem.self) { try read(file) }
        #expect(try read(file, { $0.quotedBreaks = .lineFeed }).records == Self.records)
        let kept = try read(file, { $0.quotedBreaks = .keep }).records
        #expect(kept[2] == record("with \"quotes\"", "line one\(end)line two"))
    }

    @Test func spacesStayAndAreTold() throws {
        let file = "key,value\n a ,b \nc,\" d \"\n"
        let (records, notes) = try read(file)
        #expect(records == [record(" a ", "b "), record("c", " d ")])
        #expect(notes.spacedFields.count == 2 && notes.spacedFields.line == 2)
        #expect(notes.sentences.count == 1)
        #expect(
            try read(file, { $0.trims = true }).records == [record("a", "b"), record("c", " d ")])
        let behindSpace = "key, value\na, \"b, c\" \n"
        #expect(try read(behindSpace, { $0.trims = true }).records == [record("a", "b, c")])
    }

    @Test func accentsOfTheirOwnAreTold() throws {
        let notes = try read("key,value\nZoë,1\nZoe\u{308},2\n").notes
        #expect(notes.combiningAccents.count == 1 && notes.combiningAccents.line == 3)
    }

    /// They may be records, so they stay.
    @Test func aRowWithTheTwoTitlesIsTold() throws {
        let (records, notes) = try read("key,value\na,1\nkey,value\nb,2\n")
        #expect(records == [record("a", "1"), record("key", "value"), record("b", "2")])
        #expect(notes.repeatedHeaders.count == 1 && notes.repeatedHeaders.line == 3)
        #expect(notes.sentences.count == 1)
    }

    @Test func whatIsLeftOutIsTold() throws {
        let notes = try read("Prices\n\nkey,value\na,1\n,\n\nb,2\n").notes
        #expect(notes.rowsAboveHeader == 2 && notes.emptyRows == 2)
        #expect(notes.sentences.count == 2)
        #expect(try read("key,value\na,1\n").notes.sentences.isEmpty)
    }

    @Test func shortRowsAreForWhoSaysSo() throws {
        let file = "key,value,note\na,1\nb\n"
        #expect(throws: FileProblem.self) { try read(file) }
        #expect(
            try read(file, { $0.allowsShortRows = true }).records == [
                record("a", "1"), record("b", ""),
            ])
    }

    @Test func ansiIsReadByName() throws {
        let file: Bytes = Bytes("key,value\n".utf8) + [0x80, 0x2C, 0xE9, 0x0A]
        var options = ReadingOptions()
        #expect(throws: FileProblem.self) { try read(file, options) }
        options.encoding = "windows-1252"
        #expect(try read(file, options).records == [record("€", "é")])
    }

    /// Pieces of a file end anywhere, also within a character.
    @Test(arguments: [1, 3, 1 << 20]) func charactersOfTwoUnitsAreWhole(pieceBytes: Int) throws {
        let file = [0xFF, 0xFE] + Self.utf16("key,value\n😀,1\n", isBig: false)
        let options = ReadingOptions()
        #expect(try read(file, options, pieceBytes: pieceBytes).records == [record("😀", "1")])
        let error = #expect(throws: FileProblem.self) {
            try read(file + [0x61], options, pieceBytes: pieceBytes)
        }
        #expect(Golden.mismatch(error?.description, "truncated UTF-16") == nil)
    }

    @Test func otherNamesAndForms() throws {
        let file = "id\tpayload\tends\n61\t0x00fF\t1700000000000\n62\t\\x\t\n"
        let (records, _) = try read(file) {
            $0.columns.key = "id"
            $0.columns.value = "payload"
            $0.columns.deadline = "ends"
            $0.keyEncoding = .hex
            $0.valueEncoding = .hex
        }
        #expect(
            records == [
                FileRecord(key: [0x61], value: [0, 255], deadline: 1_700_000_000_000),
                FileRecord(key: [0x62], value: []),
            ])
    }

    static let problems = [
        "",
        "\n \n",
        "name,price\na,1\n",
        "key,value,value\n",
        "key,value,;key;value\n",
        "key,value\na,\"b\nc\n",
        "key,value\na,\"b\"c\n",
        "key,value\na, \"b\"\n",
        "key,value\na,b\n\na,b,c\n",
        "key,value\na\n",
        "key,value\n\"a\nb\",1\n,1\n",
        "key,value\na,b\0\n",
        "key,value\na,\"data:;base64,A\"\n",
        "k\0e\0y\0",
    ]

    @Test(arguments: problems, [1, 5, 1 << 20])
    func problemsNamePlaceAndCause(file: String, pieceBytes: Int) throws {
        let found = FileProblem.found(in: file, pieceBytes: pieceBytes)
        #expect(Golden.mismatch(found, file.debugDescription) == nil)
    }

    @Test func aByteThatIsNoTextIsNamed() throws {
        let file = Bytes("key,value\na,1\nZo".utf8) + [0xEB, 0x2C, 0x31, 0x0A]
        let error = #expect(throws: FileProblem.self) { try read(file) }
        #expect(Golden.mismatch(error?.description, "invalid UTF-8") == nil)
    }
}
