import KVBase
import Testing

@testable import RecordFiles

@Suite struct ObjectFileTests {
    private static let records = [record("a", "1"), record("é\n", "x\"y")]

    /// Files with these two records.
    static let variants = [
        "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"é\\n\",\"value\":\"x\\\"y\"}\n",
        "{\"key\":\"a\",\"value\":\"1\"}\r\n\r\n{\"key\":\"\\u00e9\\u000A\",\"value\":\"x\\\"y\"}",
        "  {\"value\" : 1, \"key\" : \"a\"},\n{\"more\":[{\"key\":[]},null],\"key\":\"é\\n\",\"value\":\"x\\\"y\"},",
        "[\n  {\n    \"key\": \"a\",\n    \"value\": 1\n  },\n  {\"key\":\"é\\n\",\"value\":\"x\\\"y\"},\n]\n",
        "\u{FEFF}{\"key\":\"a\",\"value\":\"1\"}{\"key\":\"é\\n\",\"value\":\"x\\\"y\"}",
    ]

    @Test(arguments: variants, [1, 5, 1 << 20])
    func givesTheSameRecords(file: String, pieceBytes: Int) throws {
        #expect(try read(file, pieceBytes: pieceBytes).records == Self.records)
    }

    /// What is no string is taken as it stands there: no number is rounded.
    @Test func otherValuesAreTheirText() throws {
        let file = """
            {"key":1.10,"value":12345678901234567890}
            {"key":"o","value":{"a": [1, "}"]}}
            {"key":"t","value":true}
            {"key":"e","value":"\\ud83d\\ude00"}
            """
        #expect(
            try read(file).records == [
                record("1.10", "12345678901234567890"), record("o", "{\"a\": [1, \"}\"]}"),
                record("t", "true"), record("e", "😀"),
            ])
    }

    @Test func deadlinesAreNumbersOrNone() throws {
        let file = """
            {"key":"a","value":"1","ends":5}
            {"key":"b","value":"1","ends":null}
            {"key":"c","value":"1"}
            """
        let records = try read(file) { $0.columns.deadline = "ends" }.records
        #expect(records.map(\.deadline) == [5, nil, nil])
    }

    static let problems: [(file: String, message: String)] = [
        ("{\"key\":\"a\",\"value\":null}", "line 1, column 20: 'value' is null"),
        (
            "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"worth\":1}\n",
            "line 2, column 1: the object has no 'value'; it has 'worth'"
        ),
        ("{\"key\":\"a\",\n\"value\":\"1\"", "line 2, column 12: the file ends within an object"),
        ("{\"key\":\"a\"\"value\":\"1\"}", "line 1, column 11: expected a comma or '}'"),
        ("{\"key\":\"a\",\"value\":\"1\n2\"}", "line 1, column 20: the string contains an"),
        ("{\"key\":\"a\",\"value\":nan}", "line 1, column 20: invalid JSON value"),
        ("{\"key\":\"a\",\"value\":\"\\ud83d\"}", "line 1, column"),
        (
            "{\"key\":\"a\",\"key\":\"b\",\"value\":1}",
            "line 1, column 12: the object has this field twice"
        ),
        ("{\"key\":\"\",\"value\":1}", "line 1, column 8: there is no key"),
        ("[{\"key\":\"a\",\"value\":\"1\"}\n", "line 2: unterminated array of objects"),
        ("{\"key\":\"a\",\"value\":\"1\"}\n```", "line 2, column 1: expected an object"),
    ]

    @Test(arguments: problems, [1, 5, 1 << 20])
    func problemsNamePlaceAndCause(
        problem: (file: String, message: String), pieceBytes: Int
    ) throws {
        let found = FileProblem.found(in: problem.file, pieceBytes: pieceBytes)
        #expect(found.hasPrefix(problem.message), "\(found)")
    }
}
