import KVBase
import TestKit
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
            {"key":"a","value":"1","ends":1700000000005}
            {"key":"b","value":"1","ends":null}
            {"key":"c","value":"1"}
            """
        let records = try read(file) { $0.columns.deadline = "ends" }.records
        #expect(records.map(\.deadline) == [1_700_000_000_005, nil, nil])
    }

    static let problems = [
        "{\"key\":null,\"value\":1}",
        "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"worth\":1}\n",
        "{\"key\":\"a\",\n\"value\":\"1\"",
        "{\"key\":\"a\"\"value\":\"1\"}",
        "{\"key\":\"a\",\"value\":\"1\n2\"}",
        "{\"key\":\"a\",\"value\":nan}",
        "{\"key\":\"a\",\"value\":\"\\ud83d\"}",
        "{\"key\":\"a\",\"key\":\"b\",\"value\":1}",
        "{\"key\":\"\",\"value\":1}",
        "[{\"key\":\"a\",\"value\":\"1\"}\n",
        "{\"key\":\"a\",\"value\":\"1\"}\n```",
    ]

    @Test(arguments: problems, [1, 5, 1 << 20])
    func problemsNamePlaceAndCause(file: String, pieceBytes: Int) throws {
        let found = FileProblem.found(in: file, pieceBytes: pieceBytes)
        #expect(Golden.mismatch(found, file.debugDescription) == nil)
    }
}
